# @package _global_
# FeatureBooster for ORB (ORB+Boost-B): 8 pairs of warped photographs per step, 512 keypoints per image.
# Other detectors: extractor@data.extractor=sift with model.preset=SIFT+Boost-F, and so on.
defaults:
  - override /model: booster
  - override /module: booster
  - override /loss@module.loss: booster
  - override /optim@module.optimisation: booster
  - override /data: booster_warped
  - override /callbacks: booster

name: booster
by_machine: false # run_a100.sh keeps this model and these data
finish: false
total_steps: 2000
pretrained: auto # starts as the identity; none: random weights, as in the paper
