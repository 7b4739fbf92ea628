checkpoints:
  _target_: retracker.training.callbacks.Checkpoints
  directory: ${paths.output_dir}/checkpoints
  monitor: val/loss
  mode: min
  every_n_steps: 60
  keep: 1
  max_failures: 3 # consecutive failed saves (full disk) before the run stops
progress:
  _target_: retracker.training.callbacks.ProgressBar
  metrics: [train/PCK, val/PCK]
  every_n_steps: 60
