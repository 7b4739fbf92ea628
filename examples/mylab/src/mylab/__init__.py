"""An example of a backbone, a loss and a dataset for ReTracker."""
