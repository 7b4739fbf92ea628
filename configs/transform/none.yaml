# The clips as they are.
_target_: retracker.data.augment.Augment
transforms: []
