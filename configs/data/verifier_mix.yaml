# Rendered clips of 40 frames in which the tracker errs in many ways: what the verifier of `tiny` learns from.
defaults:
  - base
  - /dataset@train.hard: synthetic
  - /dataset@train.mixed: synthetic
  - /dataset@train.still: synthetic
  - /dataset@train.sprites: sprites
  - /dataset@train.swarm: arena
  - /dataset@train.creatures: arena
  - /dataset@train.figures: arena
  - /dataset@val: held_out_mix
  - override /transform@transform: compressed
  - _self_

train:
  hard: {difficulty: hard, num_frames: 40, num_points: 48, size: 256}
  mixed: {num_frames: 40, num_points: 48, size: 256}
  still: {difficulty: easy, locked: 0.7, num_frames: 40, num_points: 48, size: 256}
  sprites: {root: "${oc.select:textures,null}", num_frames: 40, num_points: 48, pace: [0.3, 2.0]}
  swarm: {root: "${oc.select:textures,null}", kinds: [swarm], num_frames: 40, num_points: 48, pace: [0.5, 1.4]}
  creatures: {root: "${oc.select:textures,null}", kinds: [creatures], num_frames: 40, num_points: 48, pace: [0.5, 1.4]}
  figures: {root: "${oc.select:textures,null}", kinds: [animals, walkers, balls], num_frames: 40, num_points: 48, pace: [0.5, 1.4]}
weights: {sprites: 2.0, creatures: 2.0}
