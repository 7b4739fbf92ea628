# @package _global_
# Profile 20 steps: a table of times per function in the output directory.
finish: false
name: debug_profiler
total_steps: 20
trainer:
  profiler:
    _target_: pytorch_lightning.profilers.AdvancedProfiler
    dirpath: ${paths.output_dir}
    filename: profile
data:
  num_workers: 0
