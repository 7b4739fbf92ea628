_target_: retracker.models.backbones.cnn.CnnFpn
channels: [256, 192, 64]
standardise: true # both parts of each finer level, over the image
body:
  _target_: retracker.models.backbones.cnn.CnnBody
  model_name: resnet50
  strides: [16, 8, 2]
  offsets: [0.5, 0.5, 0.5]
