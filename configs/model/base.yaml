# For clusters: DINOv2-L with a ResNet-50, 512 x 512 px, coarse matching on a 64 x 64 grid.
defaults:
  - tiny
  - override /backbone@backbone: dinov2_large_resnet50
  - _self_

image_size: 512
coarse:
  level: 1
  heads: 8
  blocks: 4
  feature_scale: 16.0 # sqrt(channels); at 1, the first steps of a training drown the features
  dustbin_start: 6.0 # this level is standardised, so its cosines are lower than those of XFeat
memory: {context: 24}
refiner:
  iterations: [3, 3, 4]
  dim: 384
  heads: 8
  template_radius: 3
