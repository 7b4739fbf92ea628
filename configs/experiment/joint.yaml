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
by_machine: # what run_a100.sh adds
  with_data: [data=joint_mix, data.batch_size=1]
  without_data: [data.train.posed.size=512, data.train.clips.size=512, data.val.size=512]
total_steps: 2000
