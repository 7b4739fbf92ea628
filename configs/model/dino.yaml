# @package _global_
# The network of retracker.load("dino"): that of `tiny`, whose matcher and refiner also go by frozen DINOv2-S.
# With ckpt=tiny its network starts exactly as that of `tiny`. Checkpoints hold everything but DINOv2 itself.
defaults:
  - tiny_packaged@model
  - _self_

ckpt: dino
model:
  image_size: 448 # beside DINOv2, more pixels cost the CNN little
  tracking:
    returns:
      report_gain: 0.05 # a hidden point is reported at its best match
      try_probability: 0.05 # beside DINOv2, a second start takes little time
  backbone:
    dino:
      _target_: retracker.models.backbones.dino_join.DinoJoin
      channels: ${..channels.0}
      hidden_channels: 128
      body:
        _target_: retracker.models.backbones.dino.DinoBody
        model_name: vit_small_patch14_dinov2
        grid_scale: 0.8 # a token for 20 x 20 pixels
        residual_channels: 0
  coarse:
    _target_: retracker.models.semantics.SemanticMatcher
  refiner:
    _target_: retracker.models.semantics.SemanticRefiner
