# @package _global_
# DINOv2-L and ResNet-50 by the recipe of CoTracker3 online, which its authors trained on 32 A100s. "CoTracker3" marks numbers of
# its README and code. It had Kubric alone (data=kubric), and frames of 384 x 512 px, where this has 512 x 512.
defaults:
  - override /model: base
  - override /data: tracking_mix
  - _self_

name: base
by_machine: {with_gpus: [], with_data: [], without_data: [data=rendered]} # what run_a100.sh adds
textures: null # with data=rendered: a folder of images or videos to cut sprites from
total_steps: 50000 # CoTracker3
target_batch: 32 # CoTracker3: one clip on each of 32 GPUs
clip_points: 384 # CoTracker3
data:
  window: {num_frames: 64} # CoTracker3
  batch_size: ${by_memory.batch_size}
recompute:
  encode: ${by_memory.encode}
  follow: ${by_memory.follow}
by_memory: {encode: 8, follow: 8} # without a GPU: the square root of the clip's length
module:
  optimisation: # CoTracker3: AdamW, with a warm-up and a linear decay
    lr_batch: ${target_batch}
    optimizer: {lr: 5.0e-4, weight_decay: 5.0e-4} # CoTracker3
trainer:
  gradient_clip_val: 1.0 # CoTracker3
  val_check_interval: 1000
