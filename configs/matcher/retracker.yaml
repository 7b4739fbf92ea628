# ReTracker with the weights of ckpt: corners (or a grid) of each image, matched in the other.
_target_: retracker.benchmarks.protocol.NamedMethod
name: ReTracker
method:
  _target_: retracker.benchmarks.methods.RetrackerMatcher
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
  corners: 2048 # at most; null: use a grid
  grid: 48 # grid points per side if corners is null
  round_trip: 2.0 # px at the working size, forward-backward check; null: off
  both: true # corners of both images; false: only the first image's, in half the time
  subpixel: true # refine matches at full resolution by least-squares matching
  rectify: true # views that are far apart are also matched with one warped onto the other
  match_threshold: ${match_threshold}
