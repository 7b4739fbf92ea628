# For one GPU: DINOv2-S with a ResNet-18, 384 x 384 px.
defaults:
  - tiny
  - override /backbone@backbone: dinov2_small_resnet18
  - _self_

image_size: 384
coarse:
  level: 1
  heads: 4
  blocks: 3
  feature_scale: 11.3 # sqrt(channels), as in model=base
  dustbin_start: 6.0 # this level is standardised, so its cosines are lower than those of XFeat
memory: {context: 16}
refiner:
  iterations: [2, 2, 3]
  dim: 256
  heads: 8
  template_radius: 2
