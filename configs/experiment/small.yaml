# @package _global_
# DINOv2-S and ResNet-18 by the recipe of LBM, an online tracker that its authors trained for two days on four H800s.
# "LBM" marks numbers of its training guide; "CoTracker3" those that it does not state. It had Kubric alone: data=kubric.
defaults:
  - override /model: small
  - override /data: tracking_mix
  - _self_

name: small
by_machine: {with_gpus: [], with_data: [], without_data: [data=rendered]} # what run_a100.sh adds
textures: null # with data=rendered: a folder of images or videos to cut sprites from
total_steps: 103000 # LBM: 150 epochs of 11,000 clips, in steps of 16
target_batch: 16 # LBM: 4 clips on each of 4 GPUs
clip_points: 256 # LBM
data:
  window: {num_frames: 24} # LBM
  batch_size: ${by_memory.batch_size}
recompute:
  encode: ${by_memory.encode}
  follow: ${by_memory.follow}
module:
  optimisation: # CoTracker3: AdamW, with a warm-up and a linear decay
    lr_batch: ${target_batch}
    optimizer: {lr: 5.0e-4, weight_decay: 1.0e-5} # LBM
trainer:
  gradient_clip_val: 1.0 # CoTracker3
  val_check_interval: 2000
