# The tracking loss, plus a term for velocity.
defaults:
  - tracking
  - _self_

weights:
  velocity: 0.1
terms:
  velocity:
    _target_: mylab.velocity.velocity_l1
    _partial_: true
