"""The stages that make a tracker of the network, one folder each. Read ``pipeline.py`` first."""
