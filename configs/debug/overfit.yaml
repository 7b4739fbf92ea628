# @package _global_
# Overfit one sample and validate on it: if val/PCK@1 does not approach 1, something is broken.
finish: false
name: debug_overfit
model: # no random choices or noise
  choice: {random_share: 0.0, jitter_px: 0.0}
  memory: {drop: 0.0, replace: 0.0}
data:
  distinct: 1
  transform: {transforms: []}
  batch_size: 1
total_steps: 400
trainer:
  val_check_interval: 100
  limit_val_batches: 1
  log_every_n_steps: 1
