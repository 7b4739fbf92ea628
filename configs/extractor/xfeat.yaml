# XFeat with its released weights, for model.preset=XFeat+Boost-F or XFeat+Boost-B.
_target_: retracker.data.keypoint_pairs.OnTheFly
detector:
  _target_: retracker.commands.boost.xfeat
  max_keypoints: 512
