# Six tracking datasets, clips of up to 24 frames. Leave out what you do not have, such as
# ~data.train.k_epic ~data.weights.k_epic
defaults:
  - base
  - /dataset@train.kubric: kubric
  - /dataset@train.panning_movi_e: panning_movi_e
  - /dataset@train.pointodyssey: pointodyssey
  - /dataset@train.k_epic: k_epic
  - /dataset@train.flyingthings: flyingthings
  - /dataset@train.synthetic: synthetic_mix
  - /dataset@val: pointodyssey_val
  - override /transform@transform: full
  - _self_

weights:
  kubric: 4.0
  panning_movi_e: 2.0
  pointodyssey: 2.0
  k_epic: 1.0
  flyingthings: 0.5
  synthetic: 0.5
