_target_: retracker.models.backbones.cnn.CnnFpn
channels: [256, 192, 64]
standardise: true # both parts of each finer level, over the image
body:
  _target_: retracker.models.backbones.cnn.CnnBody
  model_name: vgg19_bn
  strides: [16, 8, 2]
  offsets: [8.0, 4.0, 1.0]
