# All tracking datasets with a reader, clips of up to 24 frames. Leave out what you do not have, such as
# ~data.train.k_epic ~data.weights.k_epic
defaults:
  - tracking_mix
  - /dataset@train.movi_e: movi_e
  - /dataset@train.movi_f: movi_f
  - /dataset@train.dynamic_replica: dynamic_replica
  - /dataset@train.flyingthings_flow: flyingthings_flow
  - _self_

weights:
  movi_e: 1.0
  movi_f: 1.0
  dynamic_replica: 1.0
  flyingthings_flow: 0.5
