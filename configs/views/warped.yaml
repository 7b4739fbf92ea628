# An image under two random homographies with photometric changes; another image fills the background.
_target_: retracker.data.keypoint_pairs.WarpedViews
size: 384 # px, height and width
warping:
  _target_: retracker.data.warped_images.Warping
  zoom: 2.0 # 2: a frame shows between the image's whole shorter side and half of it
  turn: 45 # degrees, of each view
  scale: 0.4
  stretch: 0.2
  shift: 0.15 # fraction of the frame's side
  tilt: 0.2
  bend: 0.0 # fraction of the frame's side; 0: pure homographies, which are four times as fast
looks:
  _target_: retracker.data.augment.Augment
  transforms:
    colour:
      _target_: retracker.data.appearance.Colour
      brightness: 0.4
      contrast: 0.4
      saturation: 0.4
      hue: 20.0 # degrees
      gamma: 0.4
      grey: 0.05
      drift: 0.5
      independent: 0.8
    blur:
      _target_: retracker.data.appearance.Blur
      share: 0.3
      sigma: [0.2, 1.5] # px
    grain:
      _target_: retracker.data.appearance.Grain
      share: 0.4
      sigma: [1.0, 8.0] # grey levels
    compress:
      _target_: retracker.data.appearance.Compress
      share: 0.3
      quality: [30, 90]
