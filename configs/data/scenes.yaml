# 3-D scenes with exact tracks, as clips and as pairs of images. Nothing to download; textures=<folder> makes them look real.
defaults:
  - base
  - /dataset@train.scenes: scenes
  - /dataset@train.scene_pairs: scenes_pairs
  - /dataset@val: scenes_val
  - override /transform@transform: worn
  - _self_

weights: {scenes: 9.0, scene_pairs: 1.0}
