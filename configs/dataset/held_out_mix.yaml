# 16 rendered clips of 40 frames, of a seed that no training stream reaches: sprites, the arena and rooms.
_target_: torch.utils.data.ConcatDataset
datasets:
  - _target_: retracker.data.sprites.Sprites
    root: ${oc.select:textures,null}
    length: 4
    num_frames: 40
    num_points: 48
    size: 256
    pace: [0.3, 2.0]
    seed: 27182819
  - _target_: retracker.data.arena.Arena
    root: ${oc.select:textures,null}
    kinds: [creatures, swarm, animals, creatures, swarm, walkers, creatures, balls]
    held_out: false
    length: 8
    num_frames: 40
    num_points: 48
    size: 256
    pace: [0.5, 1.4]
    seed: 27182819
  - _target_: retracker.data.datasets.synthetic.Synthetic
    length: 4
    difficulty: train
    num_frames: 40
    num_points: 48
    size: 256
    seed: 27182819
