# @package _global_
# The network that tools/train_release.sh trains from XFeat's weights, and then distils into model=tiny_packaged.
defaults:
  - tiny_sprites
  - _self_

name: teacher
finish: false # its student gets the stages
model: # what the student takes over
  image_size: 384
  most_enlarged: 1.25
  visible_threshold: 0.12
  fast_cpu: true
