# @package _global_
# `small` sized for one CPU core: one rendered clip of 224 x 224 px per step. textures=<folder of videos> makes them look real.
defaults:
  - /dataset@data.train.sprites: sprites
  - /dataset@data.train.long: sprites
  - /dataset@data.train.arena: arena
  - override /model: small_unscaled
  - override /data: synthetic
  - override /transform@data.transform: worn
  - override /optim@module.optimisation: soap
  - _self_

name: small_cpu
by_machine: false # run_a100.sh keeps this model and these data
textures: null # a folder of images or videos to cut sprites from; null: scikit-image's photographs alone
total_steps: 600
data:
  train:
    sprites: {root: "${textures}", num_frames: 5, num_points: 96, size: 224, pace: [0.7, 3.0]}
    long: {root: "${textures}", num_frames: 12, num_points: 64, size: 160, pace: [0.3, 1.8]} # fills the memory
    arena: {root: "${textures}", num_frames: 6, num_points: 64, size: 224, pace: [0.7, 2.0]}
    synthetic: {difficulty: hard, num_frames: 5, num_points: 96, size: 224, frame_stride: 1.5}
  weights: {sprites: 5.0, long: 2.0, arena: 1.0, synthetic: 2.0}
  val: {length: 4, num_frames: 8, size: 224}
  block: 1
  batch_size: 1
  num_workers: 0
model:
  most_enlarged: 1.25
  fast_cpu: true
module:
  ema_decay: 0.98
  supervision: {forced_writes_until: 100}
  loss:
    terms:
      position: {beta: 0.5, outlier: 6.0}
part:
  steerer: {images: 24}
  verifier: {clips: 48}
selection: {num_clips: 12}
trainer: {devices: 1, val_check_interval: 100}
callbacks:
  checkpoints: {every_n_steps: 25}
  real_videos: {num_clips: 10}
