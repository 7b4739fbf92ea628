# All GPUs of this machine, or its CPU.
_target_: pytorch_lightning.Trainer
accelerator: auto
devices: auto
num_nodes: 1
strategy: auto
precision: auto # bf16-mixed on GPUs that have bf16 (A100, RTX 30 and later), else 32-true
max_epochs: -1 # the data stream is endless; training is measured in steps
max_steps: ${total_steps}
accumulate_grad_batches: 1
gradient_clip_val: 1.0
val_check_interval: 250 # batches
check_val_every_n_epoch: null
num_sanity_val_steps: 0
limit_val_batches: 1.0
overfit_batches: 0
log_every_n_steps: 10
detect_anomaly: false
profiler: null
use_distributed_sampler: false # the data stream distributes itself
enable_checkpointing: false # see callbacks.checkpoints: atomic and hashed
enable_progress_bar: false # see callbacks.progress
enable_model_summary: false
default_root_dir: ${paths.output_dir}
