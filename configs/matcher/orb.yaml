# OpenCV's ORB, mutual nearest neighbours without a ratio test: the baseline of orb_boosted.
_target_: retracker.benchmarks.protocol.NamedMethod
name: orb
method:
  _target_: retracker.benchmarks.baselines.LocalMatcher
  extractor:
    _target_: retracker.data.keypoint_pairs.Orb
    max_keypoints: 2048
  booster: null
  ratio: null # ratio test: maximum ratio of the distances to the nearest and second nearest neighbour; null: off
