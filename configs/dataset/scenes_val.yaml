# Validation during training: 16 fixed 3-D scenes that no training draws.
_target_: retracker.data.scenes.clips.Scenes
root: null
length: 16
num_frames: 16
num_points: 64
size: ${oc.select:model.image_size,384}
pace: [0.45, 2.4]
gap_share: 0.3
held_out: true
seed: 0
