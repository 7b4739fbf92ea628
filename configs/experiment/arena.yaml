# @package _global_
# fine_tune with swarms, balls, animals and walkers as about half of the clips. Measure with benchmark=arena_val.
defaults:
  - fine_tune
  - /dataset@data.train.arena: arena
  - /dataset@data.train.long_arena: arena
  - _self_

name: arena
data:
  train:
    arena: {root: "${textures}", num_frames: 12, pace: [0.7, 2.0]}
    long_arena: {root: "${textures}", num_points: 32} # fills the memory, and turns bodies fully
  weights: {arena: 8.0, long_arena: 1.0}
module:
  optimisation: {optimizer: {lr: 2.5e-4}} # these clips are new to the packaged weights
