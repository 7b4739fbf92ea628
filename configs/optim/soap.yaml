# SOAP: Adam in the eigenbasis of each layer's gradients.
defaults:
  - adamw
  - _self_

optimizer:
  _target_: retracker.training.optimisation.SOAP
  betas: [0.95, 0.99]
  refresh: 25 # steps between two computations of the eigenvectors
