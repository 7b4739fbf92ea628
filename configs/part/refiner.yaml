# @package part.refiner
# The refiner learns from recordings of its own long tracks, best those of data=refiner_mix.
_target_: retracker.training.parts.refiner.training.RefinerFit
clips: 600 # the latest ones, whose recordings stay in memory; 500 of tiny need 9.5 GB
shrink: 0.875 # working size over the clip's: the finest level then sees a larger image, as in most videos
rows: 64 # of a batch; each holds whole tracks one after the other, and is as long as the longest
undone_steps: ${.training.optimizer.refresh} # until SOAP has its eigenvectors it is Adam, for which the rate is high
decay: 0.3 # weight decay towards the starting weights (Li et al. 2018)
source: # how the clips of a dataset are learnt from
  num_tracks: 72 # that are kept of a clip; the harder, the more likely
  retention: 0.25 # weight of the starting refiner's positions as a second target
  label_noise: 0.15 # px within which the loss of positions is quadratic
  num_repeats: 1
sources: # where they differ, by their names in data.train
  creatures: {num_tracks: 32, retention: 0.0}
  figures: {num_tracks: 32, retention: 0.0}
  pairs: {num_repeats: 3} # a pair has one frame to learn from; among long tracks, matching would be forgotten
  warped: {num_repeats: 3}
  labelled: {num_tracks: 48, retention: 0.5, label_noise: 1.0}
loss: {_target_: retracker.training.parts.refiner.examples.replay_loss, _partial_: true}
training:
  _target_: retracker.training.parts.trainer.Training
  steps: 4000
  check_every: 100 # steps between two checkpoints
  optimizer:
    _target_: retracker.training.optimisation.SOAP
    _partial_: true
    lr: 2.5e-3
    betas: [0.95, 0.99]
    weight_decay: 0.0
    refresh: 25
  schedule: {_target_: retracker.training.optimisation.onecycle, _partial_: true, warmup_share: 0.02, final: 0.0}
