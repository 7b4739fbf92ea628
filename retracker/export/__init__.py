"""The network as a graph for ONNX, and a tracker that runs it."""
