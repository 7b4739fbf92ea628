# Validation during training: 8 fixed clips of PointOdyssey's validation split.
_target_: retracker.data.excerpts.Excerpts
recordings:
  _target_: retracker.data.datasets.pointodyssey.PointOdyssey
  root: ${data_root}/pointodyssey
  split: val
  cache: ${cache}
  inflated_gb: 120 # as in pointodyssey.yaml, with which it shares the folder
num_clips: 8
num_frames: 24
stride: 2 # frames of the recording per frame of the clip
num_points: 128
size: ["${model.image_size}", "${model.image_size}"] # px, height and width
