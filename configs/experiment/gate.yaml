# @package _global_
# The recipe of the gates of the released weights: one for ckpt, from rendered clips and from textures=<folder of videos>.
defaults:
  - parts
  - override /data: gate_mix
  - override /part: [gate]
  - _self_

name: gate
ckpt: tiny
