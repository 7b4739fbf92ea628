# @package _global_
# Point tracking on rendered clips: 2 clips per step, each of 10 frames, 128 x 128 px, 64 points.
# Trains on a CPU; nothing to download. It takes any model= and data=; the recipes for GPUs are +experiment=small and base.
defaults:
  - override /model: tiny
  - override /data: synthetic
  - override /loss@module.loss: tracking
  - override /optim@module.optimisation: adamw
  - override /callbacks: default

name: tracking
total_steps: 2000
