# As orb_boosted, but descriptors are compared before they become bits: 256 numbers of unit length.
_target_: retracker.benchmarks.protocol.NamedMethod
name: orb_boosted_real
method:
  _target_: retracker.benchmarks.baselines.LocalMatcher
  extractor:
    _target_: retracker.data.keypoint_pairs.Orb
    max_keypoints: 2048
  booster:
    _target_: retracker.benchmarks.methods.LoadedBooster
    weights: ${booster}
    device: ${device}
    bits: false
  ratio: null # ratio test: maximum ratio of the distances to the nearest and second nearest neighbour; null: off
