# @package _global_
# A detector of named points, from a few labelled frames: labels=<project>. `retracker learn` is its short form.
# A run's folder is named after its labels and settings, and the same command continues it.
defaults:
  - override /model: detector
  - override /module: detector
  - override /loss@module.loss: detector
  - override /optim@module.optimisation: soap
  - override /data: labelled_frames
  - override /callbacks: detector
  - _self_

name: detector
by_machine: false # run_a100.sh keeps this model and these data
labels: ??? # a project of DeepLabCut, SLEAP or the browser app, a table of named queries or a tracks_folder; or a list
video: null # of labels that do not say where theirs is
landmarks: auto # points of no animal, beside those that the labels state: a list; auto: those that stay while it moves
skipped: hidden # what a part is that a person has left empty in a labelled frame: hidden, or unknown
resume: auto
finish: false
total_steps: null # null: by the number of labelled frames, as below
steps:
  least: 420 # about ten minutes of one core, for the largest crops
  frames: 20 # beyond so many, the steps grow with the square root of their number
  most: 4200
first_round: 0.3 # share of the steps in which data.held_out is left out, for the report
thresholds: # stored in the detector; see retracker/detection/settings.py
  following: {narrowing: 1.4, same_part: 0.08, retries_after_loss: true}
  decoding: {visible: 0.25}
module:
  optimisation:
    backbone_lr_scale: 0.4
    optimizer: {lr: 3.5e-3, betas: [0.9, 0.99], inputs_only: true}
    schedule: {final: 0.02}
trainer: {devices: 1, val_check_interval: 60}
