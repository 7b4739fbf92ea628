# Crops of two MegaDepth photographs around a point visible in both.
defaults:
  - /dataset@pairs: megadepth_d2net
  - _self_

_target_: retracker.data.keypoint_pairs.PosedViews
pairs: {size: 1024} # px, longer side
crop: 512 # px
tolerance: 0.05 # relative difference of depth up to which two pixels show the same surface
scene_balance: 0.0 # 0: all scenes equally often; 1: all pairs equally often
