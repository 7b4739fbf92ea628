# OpenCV's SIFT boosted by a FeatureBooster (booster=<path>), mutual nearest neighbours.
_target_: retracker.benchmarks.protocol.NamedMethod
name: sift_boosted
method:
  _target_: retracker.benchmarks.baselines.LocalMatcher
  extractor:
    _target_: retracker.data.keypoint_pairs.Sift
    max_keypoints: 2048
  booster:
    _target_: retracker.benchmarks.methods.LoadedBooster
    weights: ${booster}
    device: ${device}
  ratio: null # ratio test: maximum ratio of the distances to the nearest and second nearest neighbour; null: off
