# Heatmaps of named parts, at stride 4. Any backbone does; `channels` needs a number for each of its levels.
_target_: retracker.models.detector.DetectorNet
num_parts: 1 # the labels decide it
channels: [96, 64, 48]
depth: 2 # blocks of attention
backbone:
  _target_: retracker.models.detector.CnnLevels
  num_frozen: 5 # the stem and the first stage
  body:
    _target_: retracker.models.backbones.cnn.CnnBody
    model_name: resnet18
    strides: [16, 8, 4]
    offsets: [0.5, 0.5, 0.5]
