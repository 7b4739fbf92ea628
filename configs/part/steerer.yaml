# @package part.steerer
# The linear maps by which templates are turned. They belong to the features, and are fitted by least squares.
_target_: retracker.training.parts.steerer.SteererFit
images: 80 # first frames of clips of data.train; each is encoded at every angle
num_angles: 16
