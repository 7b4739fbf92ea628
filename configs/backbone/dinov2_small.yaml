_target_: retracker.models.backbones.dino.Dino
body:
  _target_: retracker.models.backbones.dino.DinoBody
  model_name: vit_small_patch14_dinov2
  grid_scale: 1
  residual_channels: 0
