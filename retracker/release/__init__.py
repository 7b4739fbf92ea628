"""What follows training: distilling, the verifier, calibration, and the choice of the weights to release."""
