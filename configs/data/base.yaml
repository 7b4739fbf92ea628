# Common to all mixtures: how clips are cut from recordings and pairs, and how they are batched.
defaults:
  - /transform@transform: light
  - _self_

_target_: retracker.data.datamodule.DataModule
train: {}
weights: {} # sampling weight of each dataset of ``train``; default 1
window: # how clips are cut from recordings
  _target_: retracker.data.stream.Window
  num_frames: 24 # at most: shorter recordings give shorter clips
  strides: [1, 2, 3, 4] # frame strides; one that fits into the recording is drawn per clip
  scene_balance: 0.0 # 0: all scenes equally often; 1: all recordings equally often
pairing: # how two posed views become a clip of two frames
  _target_: retracker.data.stream.Pairing
  num_points: 256
  negative_share: 0.05 # share of pairs from two different scenes, where nothing matches
  dense: false
  scene_balance: 0.0
block: 32 # with mixed clip lengths, n consecutive clips have the same one; best a multiple of batch_size x processes
distinct: null # train and validate on the first n samples only
batch_size: 2 # clips per process
num_workers: 1
fixed_points: ${oc.select:compile,false} # pad all batches to one number of points, as each number needs its own graph; auto: on a GPU
seed: ${seed}
