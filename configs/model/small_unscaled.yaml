# `small` as the recipe small_cpu was measured with it. For any other training, choose `small`.
defaults:
  - small
  - _self_

coarse: {feature_scale: 1.0}
