# @package _global_
# The recipe of the gates of the released weights: one for ckpt, from rendered clips and from textures=<folder of videos>.
defaults:
  - parts
  - override /data: verifier_mix
  - override /part: [gate]
  - _self_

name: gate
ckpt: tiny
data:
  weights: {swarm: 3.0, figures: 2.0} # look-alikes
