# @package _global_
# `small` for about fifteen hours of one CPU core: longer clips than small_cpu, more occlusion, and more weight on re-detection.
# textures=<folder of videos> makes the rendered clips look real. Where the processor is quick at bf16, add trainer.precision=bf16-mixed.
defaults:
  - small_cpu
  - /dataset@data.train.wide: sprites
  - override /model: small
  - override /transform@data.transform: occluded
  - _self_

name: small_cpu_long
total_steps: 5800
data:
  train:
    sprites: {num_frames: 7, num_points: 80}
    long: {num_frames: 24, num_points: 48, pace: [0.4, 1.8]} # longer than the refiner's context
    wide: {root: "${textures}", num_frames: 3, num_points: 128, size: 320, pace: [3.0, 12.0]} # for the coarse matcher
    arena: {num_frames: 8}
  weights: {sprites: 5.0, long: 1.5, wide: 1.2, arena: 0.8, synthetic: 1.5}
  val: {length: 8}
module:
  ema_decay: 0.997
  supervision: {forced_writes_until: 200}
  optimisation:
    backbone_lr_scale: 0.2
    optimizer: {lr: 8.0e-4, weight_decay: 0.05}
    schedule: {warmup_share: 0.02}
  loss:
    weights: {coarse: 0.3}
part:
  steerer: {images: 48}
  verifier: {clips: 120}
trainer: {val_check_interval: 1000}
