# @package _global_
# Fine-tune on pseudo-labels: retracker self-train label VIDEOS... --out LABELS, then labels=LABELS.
# 2 clips per step, of 12 frames at the model's working size: pseudo-labelled and rendered ones, equally often.
defaults:
  - override /data: self_training
  - override /callbacks: self_training
  - override /loss@module.loss: self_training
  - override /schedule@module.optimisation.schedule: cosine

name: self_training
by_machine: false # run_a100.sh keeps this model and these data
labels: ${data_root}/self_training
ckpt: tiny # the weights to fine-tune; needs the matching model=
total_steps: 1000
data:
  train:
    films: {root: "${labels}/train"}
callbacks:
  held_out: {clips: {recordings: {root: "${labels}/held_out"}}}
module:
  ema_decay: 0.995
  supervision: {forced_writes_until: 0} # unlabelled does not mean occluded
  optimisation: {optimizer: {lr: 5.0e-5}} # a tenth of the rate for training from scratch, as in CoTracker3
