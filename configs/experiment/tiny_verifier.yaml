# @package _global_
# The recipe of the verifier of `tiny`: that of ckpt, adapted with SOAP on 41,000 rendered tracks. textures=<folder of videos>.
defaults:
  - parts
  - override /data: verifier_mix
  - override /part: [verifier]
  - _self_

name: tiny_verifier
ckpt: tiny
part:
  verifier:
    clips: 860 # of 48 tracks
    training:
      optimizer: {_target_: retracker.training.optimisation.SOAP, betas: [0.95, 0.99], refresh: 25}
