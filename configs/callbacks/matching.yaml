# For image pairs: validates relative pose and draws matches.
defaults:
  - default
  - _self_

checkpoints:
  monitor: val/pose_AUC@10
progress:
  metrics: [train/PCK@1, train/PCK@3, train/PCK@5, val/PCK@3, val/pose_AUC@10]
pose:
  _target_: retracker.benchmarks.methods.pose_validation
  benchmark: auto # yfcc1500 if found below data_root, else synthetic_pose; or the name of another pose benchmark
  data_root: ${data_root}
  num_pairs: 30 # spread evenly over the benchmark
  grid: 32 # grid points per side
match_pictures:
  _target_: retracker.training.image_logging.MatchPictures
  num_clips: 2
  grid: 32 # points per side of the maps
  max_lines: 200
