# For recorded clips of any size: random crops at the model's working size, photometric changes, choice of points.
_target_: retracker.data.augment.Augment
transforms:
  crop:
    _target_: retracker.data.augment.Crop
    size: ["${model.image_size}", "${model.image_size}"] # px, height and width
    zoom: [0.8, 2.0] # 1: the largest square that fits; smaller values pad with black
    stretch: 0.15
    rotation: 10.0 # degrees, either way
    pan: 0.15 # fraction of the view, over the clip
    drift: 0.2 # fraction of the zoom, over the clip
    independent: 0.5 # for image pairs: probability that each image gets its own crop
  flip:
    _target_: retracker.data.augment.Flip
    horizontal: 0.5
    vertical: 0.1
  reverse:
    _target_: retracker.data.augment.Reverse
    share: 0.3
  colour:
    _target_: retracker.data.appearance.Colour
    brightness: 0.3
    contrast: 0.3
    saturation: 0.3
    hue: 15.0 # degrees
    gamma: 0.3
    grey: 0.05
    drift: 0.2
    independent: 0.1
  blur:
    _target_: retracker.data.appearance.Blur
    share: 0.2
    sigma: [0.2, 1.5] # px
  grain:
    _target_: retracker.data.appearance.Grain
    share: 0.2
    sigma: [1.0, 8.0] # grey levels
  compress:
    _target_: retracker.data.appearance.Compress
    share: 0.2
    quality: [30, 90]
  erase:
    _target_: retracker.data.appearance.Erase
    share: 0.3
    most: 3
    side: [0.05, 0.25] # fraction of the frame's side
    lasting: 12 # frames
  points:
    _target_: retracker.data.augment.ChoosePoints
    num_points: ${oc.select:clip_points,256}
    num_pair_points: 256 # for image pairs
    first_frame: 0.5
    last_birth: 0.5
    moving: 2.0
    hidden: 2.0
