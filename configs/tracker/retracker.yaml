# ReTracker with the weights of ckpt.
_target_: retracker.benchmarks.protocol.NamedMethod
name: ReTracker
method:
  _target_: retracker.benchmarks.methods.RetrackerTracker
  _recursive_: false # built by retracker.checkpoint
  _convert_: all
  ckpt: ${ckpt}
  model: ${model}
  pretrained: ${pretrained}
  cache_dir: ${paths.cache_dir}
  seed: ${seed}
  device: ${device}
  precision: ${precision}
  image_size: ${image_size}
  points_at_once: ${points_at_once}
  group_size: ${group_size}
  subpixel: true # refine visible points by least-squares matching
  visible_threshold: ${visible_threshold}
  tracking: ${tracking}
