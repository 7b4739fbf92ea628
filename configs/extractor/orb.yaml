# OpenCV's ORB, for model.preset=ORB+Boost-B.
_target_: retracker.data.keypoint_pairs.OnTheFly
detector:
  _target_: retracker.data.keypoint_pairs.Orb
  max_keypoints: 512
