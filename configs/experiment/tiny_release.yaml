# @package _global_
# The recipe of the packaged weights `tiny-v1`: rendered clips and pairs, one network for tracking and matching.
# 2 clips per step. Nothing to download; excludes the photographs of the benchmark photo_homographies.
defaults:
  - joint
  - /dataset@data.train.fast: synthetic
  - /dataset@data.train.long: synthetic
  - /dataset@data.train.plain: synthetic
  - /dataset@data.train.slow: synthetic
  - /dataset@data.train.still: synthetic
  - /dataset@data.train.wide: synthetic
  - override /transform@data.transform: worn
  - override /callbacks: release
  - _self_

name: tiny_release
by_machine: false # run_a100.sh keeps this model and these data
data:
  train: # 10 frames of 128 x 128 px, 64 points, unless stated otherwise
    fast: {frame_stride: 2.0, spare_held_out: true}
    slow: {frame_stride: 0.2, spare_held_out: true} # slow motion, to avoid jitter
    plain: {weak: 0.8, shaded: 1.0, grey: 0.4, spare_held_out: true} # little texture, moving shading and highlights
    long: {num_frames: 16, num_points: 40, size: 256, spare_held_out: true}
    wide: {num_frames: 16, num_points: 40, size: 256, frame_stride: 2.0, spare_held_out: true}
    still: # mostly static cameras and textureless walls, where points must not drift
      num_frames: 16
      num_points: 40
      size: 256
      locked: 0.7
      weak: 1.0
      weak_walls: 0.9
      shaded: 0.3
      grey: 0.2
      spare_held_out: true
    moving: {num_points: 128}
  weights: {clips: 1.0, fast: 1.5, slow: 0.4, plain: 1.2, still: 1.9, long: 0.8, wide: 1.2, posed: 1.8, moving: 0.5}
  pairing: {num_points: 128}
module:
  ema_decay: 0.995
  supervision: {forced_writes_until: 0} # fine-tuning starts from weights with reliable visibility
