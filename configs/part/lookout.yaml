# @package part.lookout
# The lookout of `tiny` and `dino`, which new models do not get. It learns as the spotter does, and needs one.
_target_: retracker.training.parts.lookout.LookoutFit
places: 240000 # at most; 450 in each clip of data.train
batch_size: 128
loss: {_target_: retracker.training.parts.lookout.lookout_loss, _partial_: true}
training:
  _target_: retracker.training.parts.trainer.Training
  steps: 15000
  check_every: 1000 # steps between two checkpoints, and two validations
  optimizer: {_target_: torch.optim.AdamW, _partial_: true, lr: 4.0e-3, betas: [0.9, 0.99]}
  schedule: {_target_: retracker.training.optimisation.cosine, _partial_: true, warmup_share: 0.1, final: 0.0}
