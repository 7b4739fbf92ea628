# @package part.distillation
# A faster network that tracks as the given one does, best on data=distillation_mix. Fit the other parts after it.
_target_: retracker.training.parts.distillation.student.Distillation
student: null # the weights that it starts from; null: the teacher's
channels: 40 # of the new stem, if the backbone is an XFeat without one
iterations: [1, 2, 1] # of the refiner, coarse to fine
pool: 3 # cells a side that attention treats as one
visible_threshold: null # null: that of the weights that it starts from
backbone_training: # of the new stem; null keeps the backbone
  _target_: retracker.training.parts.trainer.Training
  steps: 10000
  check_every: 1000
  optimizer:
    _target_: retracker.training.optimisation.SOAP
    _partial_: true
    lr: 3.0e-3
    betas: [0.95, 0.99]
    weight_decay: 0.0
    refresh: 25
  schedule: ${..training.schedule}
training:
  _target_: retracker.training.parts.trainer.Training
  steps: 2600
  check_every: 50 # steps between two checkpoints
  optimizer:
    _target_: retracker.training.optimisation.SOAP
    _partial_: true
    lr: 1.5e-4
    betas: [0.95, 0.99]
    weight_decay: 0.0
    refresh: 25
  schedule: {_target_: retracker.training.optimisation.onecycle, _partial_: true, warmup_share: 0.02, final: 0.0}
