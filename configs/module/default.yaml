_target_: retracker.training.module.TrackingModule
_partial_: true
ema_decay: 0.999
supervision:
  _target_: retracker.training.module.Supervision
  forced_writes_until: 500
  turn_templates: false # true: between frames, as in tracking; the network needs a steerer
  num_anchors: 0
guard:
  _target_: retracker.training.module.NonFiniteGuard
  patience: 5
  directory: ${paths.output_dir}/refused
