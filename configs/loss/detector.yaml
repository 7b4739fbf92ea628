_target_: retracker.losses.detector.DetectorLoss
sigma: 0.75 # cells
outlier: 0.02
centre_weight: 0.1
