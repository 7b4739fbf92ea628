# The first 375 of YFCC's public pairs in each scene: retracker data prepare yfcc1500 (no such list was published).
# Images and protocol as in yfcc.yaml.
defaults:
  - override /protocol@_global_.protocol: superglue_yfcc

_target_: retracker.benchmarks.yfcc.YFCC
name: yfcc1500
title: YFCC-1500 (375 x 4, ours)
root: ${data_root}
needs: # any of these: the pairs, one file a scene
  - yfcc1500/*.npz
  - yfcc100m/yfcc1500/*.npz
images:
  - yfcc100m
  - raw_data/yfcc100m
  - yfcc100m/raw_data/yfcc100m
  - yfcc
pairs: 1500
protocol: ${protocol.pose}
