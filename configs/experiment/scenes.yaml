# @package _global_
# `small` on 3-D scenes alone, for a GPU with ten cores, in legs of tools/train_leg.py. model=dino goes on from the weights `dino`,
# and ckpt=weights/small.safetensors from those of `small`. textures=<folder of videos> makes the scenes look real.
defaults:
  - override /model: small
  - override /data: scenes
  - override /optim@module.optimisation: soap
  - override /part: [steerer, verifier, gate, calibration]
  - _self_

name: scenes
by_machine: false # run_a100.sh keeps this model and these data
textures: null
total_steps: 100000 # legs end by the clock
target_batch: 8
clip_points: 256
data:
  batch_size: ${by_memory.batch_size}
  num_workers: 8
recompute:
  encode: ${by_memory.encode}
  follow: ${by_memory.follow}
model:
  most_enlarged: 1.25
  fast_cpu: true
module:
  ema_decay: 0.99
  supervision: {forced_writes_until: 200}
  optimisation:
    backbone_lr_scale: 0.2
    lr_batch: 8
    optimizer: {lr: 8.0e-4, weight_decay: 0.05}
  loss:
    weights: {coarse: 0.3}
    terms:
      position: {beta: 0.5, outlier: 6.0}
trainer:
  val_check_interval: 2000
callbacks:
  real_videos: {num_clips: 10}
