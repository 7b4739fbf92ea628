# Pairs of images with dense flow: two frames of a 3-D scene, far apart.
defaults:
  - scenes
  - _self_

num_frames: 2
pace: [4.0, 40.0]
dense_flow: true
