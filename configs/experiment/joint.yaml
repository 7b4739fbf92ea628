# @package _global_
# Tracking and matching with one network: 2 rendered clips (10 frames, 128 x 128 px) or pairs (256 x 256 px) per step,
# equally often; data.weights sets their shares. data=joint_mix uses public datasets.
defaults:
  - override /model: tiny
  - override /data: joint
  - override /loss@module.loss: tracking
  - override /optim@module.optimisation: adamw
  - override /callbacks: joint

name: joint
total_steps: 2000
