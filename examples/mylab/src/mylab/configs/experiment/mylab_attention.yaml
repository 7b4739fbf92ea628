# @package _global_
# Fine-tune `tiny` with attention between its points.
defaults:
  - fine_tune
  - _self_

name: mylab_attention
model:
  refiner:
    _target_: mylab.refiner.JointRefiner
