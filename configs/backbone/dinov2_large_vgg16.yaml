_target_: retracker.models.backbones.dino.DinoCnn
channels: [256, 64]
standardise: true # both parts of each finer level, over the image
dino:
  _target_: retracker.models.backbones.dino.DinoBody
  model_name: vit_large_patch14_reg4_dinov2
  grid_scale: 1
  residual_channels: 0
cnn:
  _target_: retracker.models.backbones.cnn.CnnBody
  model_name: vgg16_bn
  strides: [8, 2]
  offsets: [4.0, 1.0]
