# @package _global_
# Sprites, rendered clips and pairs, one network for tracking and matching: the mixture that releases are trained on.
# One clip of 256 x 256 px with 96 points per step. Excludes the photographs of the benchmark photo_homographies.
# +experiment=fine_tune and +experiment=teacher build on it.
defaults:
  - joint
  - /dataset@data.train.sprites: sprites
  - /dataset@data.train.long: sprites
  - /dataset@data.train.wide: sprites
  - /dataset@data.train.still: synthetic
  - override /transform@data.transform: worn
  - override /optim@module.optimisation: soap
  - override /callbacks: release
  - _self_

name: tiny_sprites
by_machine: false # run_a100.sh keeps this model and these data
textures: null # a folder of images or videos to cut sprites from; null: scikit-image's photographs alone
data:
  train:
    sprites: {root: "${textures}", num_frames: 8, num_points: 96, pace: [0.7, 3.0]}
    long: {root: "${textures}", num_frames: 24, num_points: 96, pace: [0.3, 1.8]} # fills the memory
    wide: {root: "${textures}", num_frames: 2, num_points: 96, pace: [6.0, 25.0]} # pairs
    clips: {difficulty: hard, num_frames: 8, num_points: 96, size: 256, frame_stride: 1.5}
    still: # mostly static cameras and textureless walls, where points must not drift
      num_frames: 8
      num_points: 96
      size: 256
      locked: 0.7
      weak: 1.0
      weak_walls: 0.9
      shaded: 0.3
      grey: 0.2
      spare_held_out: true
    moving: {num_points: 96}
  weights: {sprites: 5.6, long: 0.8, wide: 1.0, clips: 1.1, still: 0.2, posed: 1.1, moving: 0.2}
  pairing: {num_points: 96}
  batch_size: 1
model:
  backbone: {frozen: false, lateral: true}
  choice: {redetect: true}
  refiner: {peaks: true}
module:
  optimisation: {backbone_lr_scale: 0.3}
  ema_decay: 0.995
  supervision: {forced_writes_until: 0} # fine-tuning starts from weights with reliable visibility
  loss:
    terms:
      position: {beta: 0.5, outlier: 6.0}
