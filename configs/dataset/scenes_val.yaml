# Validation during training: a few 3-D scenes that no training draws.
defaults:
  - scenes
  - _self_

root: null
length: 4
num_frames: 16
num_points: 128
held_out: true
seed: 0
