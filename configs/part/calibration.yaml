# @package part.calibration
# The confidence (Platt scaling) and the visible threshold. Each changes only if the whole tracker clearly gains.
_target_: retracker.training.parts.calibration.CalibrationFit
clips: 8 # of data.train, to which the confidence is fitted
held_out_clips: 16 # of data.val, at most, on which it is checked and thresholds are tried
