# @package _global_
# The recipe of the refiner of `tiny`, which is the mean of five such runs with different seeds.
# textures=<folder of videos>, and labels=<folder> of `retracker self-train label` on them.
defaults:
  - parts
  - /dataset@data.train.warped: warped_images
  - /dataset@data.train.labelled: sped_up_labels
  - override /data: refiner_mix
  - override /part: [refiner]
  - _self_

name: tiny_refiner
ckpt: tiny
textures: ${data_root}/videos
labels: ${data_root}/self_training
data:
  train:
    warped: {root: "${textures}", num_points: 104, warping: {turn: 20, scale: 0.35, stretch: 0.45, shift: 0.15, tilt: 0.25, bend: 0.02}}
    labelled: {root: "${labels}/train"}
  weights: {labelled: 2.0}
part:
  refiner: {clips: 500, training: {steps: 3500}}
