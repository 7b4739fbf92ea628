# @package _global_
# Train the packaged weights further, on the mixture of tiny_sprites. The result has their network, working size,
# thresholds and verifier. Layers that you have added to the code start anew; for resized ones see ckpt_skip.
defaults:
  - tiny_sprites
  - override /model: tiny_packaged
  - _self_

name: fine_tune
ckpt: tiny
model: # null: as fitted to the weights of ckpt
  visible_threshold: null
  confidence_scale: null
  confidence_shift: null
module:
  optimisation: {optimizer: {lr: 5.0e-5}} # a tenth of the rate for training from scratch
