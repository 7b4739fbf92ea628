# OpenCV's SIFT, for model.preset=SIFT+Boost-F or SIFT+Boost-B.
_target_: retracker.data.keypoint_pairs.OnTheFly
detector:
  _target_: retracker.data.keypoint_pairs.Sift
  max_keypoints: 512
