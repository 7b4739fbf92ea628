"""An example of a backbone, a refiner, a loss and a dataset for ReTracker."""
