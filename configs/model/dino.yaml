# The packaged network plus frozen DINOv2-S, whose tokens are added to the coarsest level by a connection that starts at zero:
# +experiment=fine_tune model=dino starts exactly as `tiny`. Checkpoints hold everything but DINOv2 itself.
defaults:
  - tiny_packaged
  - _self_

backbone:
  dino:
    _target_: retracker.models.backbones.dino_join.DinoJoin
    channels: ${..channels.0}
    hidden_channels: 256
    body:
      _target_: retracker.models.backbones.dino.DinoBody
      model_name: vit_small_patch14_dinov2
      grid_scale: 1
      residual_channels: 0
