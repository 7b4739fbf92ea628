# For rendered clips: as `worn`, with occluders that come and go, so that points must be found again.
defaults:
  - _self_
  - worn@transforms.worn

_target_: retracker.data.augment.Augment
transforms:
  erase:
    _target_: retracker.data.appearance.Erase
    share: 0.4
    most: 5
    side: [0.08, 0.35] # fraction of the frame's side
    lasting: 6 # frames
