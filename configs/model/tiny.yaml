# For training from XFeat's weights on CPUs and laptops: frozen XFeat features at strides 8, 4 and 2.
# The network of the packaged weights `tiny` is model=tiny_packaged.
defaults:
  - /backbone@backbone: xfeat
  - /descriptor@descriptor: none
  - _self_

_target_: retracker.stages.tracker.ReTracker
image_size: 256
most_enlarged: null # maximum upscaling of small videos in tracking; null: no limit
visible_threshold: 0.2 # of new trainings; released weights hold their own
match_threshold: 0.2 # minimum probability of a match between two images
confidence_scale: 1.0 # calibration of confidence (Platt scaling), fitted by `retracker weights calibrate`
confidence_shift: 0.0
detach_after: 0
coarse:
  _target_: retracker.models.coarse.CoarseMatcher
  channels: null # null: those of the backbone's level
  level: 0
  heads: 2
  blocks: 2
  pool: 2
  window: 2
  backend: full
  position: rope # rotary position encoding; sine: added to the features, as in LoFTR
choice:
  _target_: retracker.models.network.Choice
  sure: 0.5
  far_cells: 1.5
  random_share: 0.2
  jitter_px: 0.5
memory:
  _target_: retracker.models.memory.Memory
  size: 3
  context: 12
  period: 3
  write_threshold: 0.3
  drop: 0.1
  replace: 0.05
  replace_px: 4.0
refiner:
  _target_: retracker.models.refiner.Refiner
  iterations: 2 # per level; or a list, coarse to fine
  dim: 128
  heads: 4
  template_radius: 1
  target_radius: 3
  memory_size: ${..memory.size}
  dense: false
  centred: ${oc.select:..backbone.standardise,false} # correlation maps less their means; ResNets and VGGs need it to learn
