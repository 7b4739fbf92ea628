# @package part.gate
# The net that decides whether a lost point has returned elsewhere. It belongs to the features, and learns from made gaps.
_target_: retracker.training.parts.gate.GateFit
dim: 48
clips: 160 # of data.train; each is tracked unbroken, and with gaps
unbroken_frames: 20 # at most
videos: # real videos without labels; the keys are those of selection.model_labels
  _target_: retracker.labelling.excerpts.ModelLabels
  root: ${oc.select:textures,null}
  teachers: tiny@384
  num_points: 64
  frame_step: 3
  max_size: 512
  checks: {_target_: retracker.labelling.labeller.Checks, cycle_px: 3.0, confidence: 0.5, attempts: 1}
  agreement: {_target_: retracker.labelling.labeller.Agreement, agree_px: 1.0, quorum: 1, least_frames: 4}
video_clips: 107 # at most
video_frames: 16
gaps:
  _target_: retracker.training.parts.gaps.Gaps
  scenes: 5 # that follow a clip's beginning, each of two of its later frames
  twin_share: 0.2 # of the clips: all their frames lie beside a turned copy
  absent_share: 0.25 # of the scenes: they show another video
  in_place_share: 0.35 # of the others: they are not moved
  covered_share: 0.4 # of those, too: a part of them is covered
  max_shift: 0.4 # of the frame's sides
  turn_deg: 8.0 # standard deviation
  zoom: 0.1 # standard deviation of its logarithm
right_px: 5.0 # at a size of 256: a second start is right if it ends so near, and
wrong_px: 8.0 # wrong from here on
least_attempts: 20000 # with fewer, no gate is fitted: it would learn them by heart
batch_size: 512
training:
  _target_: retracker.training.parts.trainer.Training
  steps: 4000
  check_every: 250 # steps between two checkpoints, and two validations
  patience: 6 # validations without a new lowest loss; the weights of the lowest are kept
  optimizer: {_target_: torch.optim.AdamW, _partial_: true, lr: 4.0e-3, weight_decay: 0.05}
  schedule: {_target_: retracker.training.optimisation.cosine, _partial_: true, warmup_share: 0.0, final: 0.0}
