# OpenCV's SIFT, mutual nearest neighbours without a ratio test: the baseline of sift_boosted.
_target_: retracker.benchmarks.protocol.NamedMethod
name: sift_mnn
method:
  _target_: retracker.benchmarks.baselines.LocalMatcher
  extractor:
    _target_: retracker.data.keypoint_pairs.Sift
    max_keypoints: 2048
  booster: null
  ratio: null # ratio test: maximum ratio of the distances to the nearest and second nearest neighbour; null: off
