checkpoints:
  _target_: retracker.training.callbacks.Checkpoints
  directory: ${paths.output_dir}/checkpoints
  monitor: val/AJ
  mode: max
  every_n_steps: 250
  keep: 3 # number of recent states: last.ckpt, last.1.ckpt, last.2.ckpt
  max_failures: 3 # consecutive failed saves (full disk) before the run stops
watchdog: # ends a hung process and writes its stack traces; off: ~callbacks.watchdog
  _target_: retracker.training.callbacks.Watchdog
  timeout_s: 600 # for a training batch, including the wait for data
  slow_timeout_s: 1500 # for batches that may be compiled, the start of a validation, checkpoints; torch.distributed allows 1800
  directory: ${paths.output_dir}/stacks
throughput:
  _target_: retracker.training.throughput.Throughput
progress:
  _target_: retracker.training.callbacks.ProgressBar
  metrics: # beside the loss
    [train/PCK@1, train/PCK@3, train/PCK@5, val/AJ, val/davis_AJ, val/davis_network_AJ, val/labelled_AJ, val/labelled_network_AJ]
  every_n_steps: 25
pictures:
  _target_: retracker.training.image_logging.Pictures
  num_clips: 2
  num_points: 2
real_videos: # scores TAP-Vid DAVIS, if it is there, and labelled_videos; neither chooses a checkpoint
  _target_: retracker.training.real_videos.RealVideoValidation
  davis_root: ${data_root} # null: DAVIS is not watched
  labelled:
    _target_: retracker.training.real_videos.LabelledVideos
    folder: ${labelled_videos}
    data_root: ${data_root}
  num_clips: 30 # of each of the two, at most
  num_frames: 32
same_code:
  _target_: retracker.launch.group.SameCode
