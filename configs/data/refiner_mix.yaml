# What the refiner of `tiny` replays: long tracks of animals to learn from, and everyday scenes and pairs not to forget.
defaults:
  - base
  - /dataset@train.creatures: arena
  - /dataset@train.figures: arena
  - /dataset@train.sprites: sprites
  - /dataset@train.pairs: sprites
  - /dataset@train.rooms: synthetic
  - /dataset@val: held_out_mix
  - override /transform@transform: compressed
  - _self_

train:
  creatures: {root: "${oc.select:textures,null}", kinds: [creatures], num_frames: 40, num_points: 48, pace: [0.5, 1.3]}
  figures: {root: "${oc.select:textures,null}", kinds: [animals, walkers, swarm], num_frames: 40, num_points: 48, pace: [0.5, 1.3]}
  sprites: {root: "${oc.select:textures,null}", num_frames: 24, num_points: 88, pace: [0.5, 2.0]}
  pairs: {root: "${oc.select:textures,null}", num_frames: 2, num_points: 104, pace: [6.0, 25.0]}
  rooms: {difficulty: hard, num_frames: 20, num_points: 104, size: 256}
weights: {creatures: 3.0, sprites: 3.0}
