# What a student follows its teacher through: rendered clips, and twice as many pairs of distant views.
defaults:
  - base
  - /dataset@train.sprites: sprites
  - /dataset@train.rooms: synthetic
  - /dataset@train.sprite_pairs: sprites
  - /dataset@train.room_pairs: synthetic
  - /dataset@val: held_out_mix
  - override /transform@transform: none
  - _self_

train:
  sprites: {root: "${oc.select:textures,null}", num_frames: 24, num_points: 104, size: 480, pace: [0.4, 2.5]}
  rooms: {difficulty: hard, num_frames: 24, num_points: 104, size: 256}
  sprite_pairs: {root: "${oc.select:textures,null}", num_frames: 2, num_points: 104, size: 320, pace: [6.0, 25.0]}
  room_pairs: {difficulty: hard, num_frames: 2, num_points: 104, size: 256, frame_stride: 12.0}
weights: {sprites: 0.7, rooms: 0.5, sprite_pairs: 1.4, room_pairs: 1.4} # one more dataset gets a fifth of the clips
