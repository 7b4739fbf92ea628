# Rendered clips as long, large and full of points as those that are cut from recordings. Nothing to download.
defaults:
  - base
  - /dataset@train.synthetic: synthetic
  - /dataset@train.sprites: sprites
  - /dataset@val: synthetic_short_full
  - override /transform@transform: worn
  - _self_

train:
  synthetic:
    num_frames: ${data.window.num_frames}
    num_points: ${oc.select:clip_points,256}
    size: ${model.image_size}
  sprites:
    root: ${oc.select:textures,null}
    num_frames: ${..synthetic.num_frames}
    num_points: ${..synthetic.num_points}
    size: ${..synthetic.size}
