# Labelled videos, such as train/ of `retracker self-train label`, at two to four times their speed.
_target_: retracker.training.parts.refiner.clips.SpedUpVideos
root: ${data_root}/self_training/train
num_frames: 24
size: 256 # px, height and width
