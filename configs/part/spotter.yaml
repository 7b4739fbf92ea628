# @package part.spotter
# The CNN that follows small objects. It learns from objects that are painted into frames, best those of data=videos.
# It does not depend on the network, so a run takes that of `tiny` unless this part is chosen.
_target_: retracker.training.parts.spotter.SpotterFit
clips: 200 # of data.train, whose labels are not used
windows: 20000 # at most; 80 kB each
batch_size: 32
loss: {_target_: retracker.stages.small_objects.loss.spotter_loss, _partial_: true}
training:
  _target_: retracker.training.parts.trainer.Training
  steps: 3000
  check_every: 250 # steps between two checkpoints, and two validations
  optimizer: {_target_: torch.optim.AdamW, _partial_: true, lr: 8.0e-3, betas: [0.9, 0.99]}
  schedule: {_target_: retracker.training.optimisation.cosine, _partial_: true, warmup_share: 0.1, final: 0.0}
