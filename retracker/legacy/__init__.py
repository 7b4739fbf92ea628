"""The stages for dots and for slowly moving objects, which stored weights use and new models do not."""
