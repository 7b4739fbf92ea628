# @package _global_
# Smoke test: 3 steps with validation, logging and checkpoints, and as many for each part.
name: debug_fast
total_steps: 3
trainer:
  val_check_interval: 2
  limit_val_batches: 1
  log_every_n_steps: 1
data:
  batch_size: 1
  num_workers: 0
