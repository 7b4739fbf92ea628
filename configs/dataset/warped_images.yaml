# Clips from any folder of images or videos, at any depth, by random homographies and thin-plate splines.
_target_: retracker.data.warped_images.WarpedImages
root: ${data_root}/warped_images
cache: ${cache}
length: 1000000
num_frames: 2 # 2: independent warps; more: a smooth path from the unwarped image
num_points: 256
size: 256 # px, height and width
seed: ${seed}
dense_flow: false
warping:
  _target_: retracker.data.warped_images.Warping
  zoom: 2.0 # 2: a frame shows between the image's whole shorter side and half of it
  turn: 30 # degrees
  scale: 0.5
  stretch: 0.2
  shift: 0.2 # fraction of the frame's side
  tilt: 0.2
  bend: 0.04 # fraction of the frame's side
looks:
  _target_: retracker.data.appearance.Colour
  brightness: 0.3
  contrast: 0.3
  saturation: 0.3
  hue: 10 # degrees
  gamma: 0.2
  grey: 0.05
  drift: 0.5
  independent: 0.5 # probability that each frame has its own changes
