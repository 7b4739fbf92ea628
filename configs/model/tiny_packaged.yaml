# Exactly the network of retracker.load("tiny"), with its working size, thresholds and verifier. Start it from weights:
# model=tiny_packaged ckpt=tiny. XFeat's weights do not fit its stem; tools/train_release.sh leads from them to it.
defaults:
  - tiny
  - _self_

image_size: 384
most_enlarged: 1.25
visible_threshold: 0.12
confidence_scale: 0.8974
confidence_shift: 0.1843
match_confidence: 0.5 # a match without a mutual check must be rather right than wrong
fast_cpu: true # on x86 CPUs, track with the int16 backend
tracking: # where it differs from the defaults of retracker/stages/*/settings.py
  motion: {forget_occluders: false}
  redetection: {rival_cells: 1.5, max_speed_cells: 2.0}
  patches: {crop_at_border: true}
  turning: {forget_frames: 3, upright_bonus: 0.03, lost_probability: 0.4}
  spots: {held_ncc: 0.97}
  dots: {enabled: true}
  visibility: {veto_odds: 3.0}
backbone:
  channels: [64, 64, 16]
  stem_channels: 40
  frozen: false
  lateral: true # the levels exchange features
  separate_fine: true # the finest level has two cheap layers of its own, and sees a larger image
  patch_stem: true # three convolutions replace XFeat's layers up to stride 4
coarse:
  pool: 3
  pooled_context: true # attention works on the pooled map
choice:
  redetect: true # lost points also try less certain matches
refiner:
  iterations: [1, 2, 1]
  peaks: true # the refiner also sees where each correlation map peaks
verifier: # frozen in training; `retracker weights verifier` trains it
  _target_: retracker.stages.verifier.net.Verifier
  dim: 48
  cues: true # it also hears of look-alikes, spots and turning
steerer: # likewise; `retracker weights steerer` fits it to the features
  _target_: retracker.stages.turning.steerer.Steerer
  channels: [64, 64, 16, 64] # of the backbone's levels, and of the coarse matcher
  num_angles: 16
spotter: # likewise; `retracker weights spotter`
  _target_: retracker.stages.small_objects.spotter.Spotter
  dim: 16
lookout: # likewise; `retracker weights lookout`
  _target_: retracker.stages.lookout.net.Lookout
  dim: 48
gate: # likewise; +experiment=gate fits it to the features
  _target_: retracker.stages.returns.gate.Gate
  dim: 48
