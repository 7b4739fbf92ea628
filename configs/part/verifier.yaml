# @package part.verifier
# The recurrent net that judges each track. It learns from the tracker's own mistakes.
_target_: retracker.training.parts.verifier.VerifierFit
start: tiny # the weights whose verifier a network without one starts from; null: a random one
from_scratch: false # true: start from a random one in any case
clips: 200 # of data.train, which are tracked once
held_out_clips: 16 # of data.val, at most: they end the training, and decide whether its result is taken
batch_size: 128 # tracks
new_lr: 5.0e-3 # the learning rate of a random verifier
loss: {_target_: retracker.stages.verifier.loss.verifier_loss, _partial_: true}
training:
  _target_: retracker.training.parts.trainer.Training
  steps: 2000
  check_every: 25 # steps between two checkpoints, and two validations
  patience: 8 # validations without a new lowest loss; the weights of the lowest are kept
  optimizer: {_target_: torch.optim.AdamW, _partial_: true, lr: 5.0e-4, weight_decay: 0.05}
  schedule: {_target_: retracker.training.optimisation.cosine, _partial_: true, warmup_share: 0.0, final: 0.0}
