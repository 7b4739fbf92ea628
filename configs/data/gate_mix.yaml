# What the gates of the released weights learn from: verifier_mix, with more look-alikes.
defaults:
  - verifier_mix
  - _self_

weights: {swarm: 3.0, figures: 2.0}
