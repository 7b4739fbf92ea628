"""Train the refiner on what it meets in tracking: record long tracks, and replay them in mixed batches."""
