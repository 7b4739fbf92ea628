# For rendered clips: some are blurred and compressed, as real videos are.
_target_: retracker.data.augment.Augment
transforms:
  - _target_: retracker.data.appearance.Blur
    share: 0.35
    sigma: [0.3, 1.1] # px
  - _target_: retracker.data.appearance.Compress
    share: 0.5
    quality: [40, 95]
