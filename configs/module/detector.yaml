_target_: retracker.training.detector.DetectorModule
_partial_: true
ema_decay: 0.98
guard:
  _target_: retracker.training.module.NonFiniteGuard
  patience: 5
  directory: ${paths.output_dir}/refused
