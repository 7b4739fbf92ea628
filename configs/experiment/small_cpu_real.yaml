# @package _global_
# Trains the weights of small_cpu_long further, half of the time on model-labelled clips of real videos.
# textures=<folder of videos>, and labels=<folder that tools/hard_clips.py wrote>.
defaults:
  - small_cpu_long
  - /dataset@data.train.labelled: sped_up_labels
  - override /loss@module.loss: self_training
  - _self_

name: small_cpu_real
ckpt: weights/small.safetensors
labels: ${data_root}/self_training/hard
global_batch: 4
data:
  train:
    sprites: {num_stills: 20} # one number for all, so that they share the decoded pictures
    arena: {num_stills: "${..sprites.num_stills}"}
    long: {num_stills: "${..sprites.num_stills}"}
    wide: {num_stills: "${..sprites.num_stills}"}
    labelled: {root: "${labels}", num_frames: 8, size: 224}
  weights: {labelled: 10.0} # as much as all rendered clips
module:
  ema_decay: 0.99
  supervision: {forced_writes_until: 0} # unlabelled does not mean occluded
  optimisation:
    optimizer: {lr: 4.0e-4}
    schedule: {warmup_share: 0.1}
trainer: {val_check_interval: 140}
