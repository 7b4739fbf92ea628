# 3-D scenes with exact tracks, as clips and as pairs of images. Nothing to download; textures=<folder> makes them look real.
defaults:
  - base
  - /dataset@train.scenes: scenes
  - /dataset@train.scene_pairs: scenes_pairs
  - /dataset@val: scenes_val
  - override /transform@transform: worn
  - _self_

train:
  scenes:
    num_frames: ${data.window.num_frames}
    num_points: ${oc.select:clip_points,256}
    size: ${model.image_size}
  scene_pairs:
    num_points: ${..scenes.num_points}
    size: ${..scenes.size}
weights: {scenes: 9.0, scene_pairs: 1.0}
val:
  size: ${..train.scenes.size}
