# @package _global_
# Wide-baseline matching on rendered posed pairs: 2 pairs per step, 256 x 256 px, 256 points, 1,024 coarse anchors.
# A pair is a clip of two frames, so network and loss are those of tracking. data=matching_mix uses public datasets.
defaults:
  - override /model: tiny
  - override /data: synthetic_posed
  - override /loss@module.loss: matching
  - override /optim@module.optimisation: adamw
  - override /callbacks: matching

name: matching
by_machine: # what run_a100.sh adds
  with_data: [data=matching_mix, data.batch_size=1]
  without_data: [data.train.posed.size=512]
finish: false # the stages of tracking cannot be fitted to pairs
total_steps: 2000
