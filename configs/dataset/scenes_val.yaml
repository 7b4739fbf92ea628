# Validation during training: 8 fixed 3-D scenes that no training draws.
_target_: retracker.data.scenes.clips.Scenes
root: null
length: 8
num_frames: 16
num_points: 64
size: 384
pace: [0.45, 2.4]
gap_share: 0.3
held_out: true
seed: 0
