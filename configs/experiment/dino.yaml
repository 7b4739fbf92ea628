# @package _global_
# The recipe of the layers that join DINOv2 to `tiny` in the weights `dino`. `tiny` stays as it is, and they learn from what needs meaning:
# long gaps, turning bodies, wide baselines, and model-labelled videos (retracker self-train label --frames 64, then labels=).
defaults:
  - arena
  - /dataset@data.train.films: pseudo_labels
  - override /model: dino
  - override /transform@data.transform: full
  - override /loss@module.loss: self_training
  - _self_

name: dino
total_steps: 2304
labels: ${data_root}/self_training
train_only: [backbone.dino.from_*, backbone.dino.to_map, "*.semantic_*"]
cache_tokens: true
cache: {limit_gb: 20}
data:
  distinct: 768 # on a CPU, a further pass takes half as long
  train:
    films: {root: "${labels}/train"}
    sprites: {num_frames: 10, pace: [1.2, 4.0]}
    arena: {num_frames: 14, size: 224, pace: [0.8, 2.5], kinds: [animals, swarm, animals, walkers, swarm]}
  weights: {films: 5.0, sprites: 3.5, arena: 6.5, clips: 0.5, wide: 1.5, posed: 2.0, moving: 0.0, still: 0.0, long: 0.0, long_arena: 0.0}
  window: {num_frames: 8, strides: [2, 4, 8]}
  block: 8 # longer blocks would mix so few clips coarsely
  transform:
    transforms:
      crop: {size: [280, 280], zoom: [1.0, 1.3]}
      points: {num_points: 64, num_pair_points: 96}
module:
  ema_decay: 0.99
  supervision: {turn_templates: true}
  optimisation: {optimizer: {lr: 1.5e-3}} # for new layers alone
