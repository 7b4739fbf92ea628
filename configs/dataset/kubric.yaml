# Kubric point tracks as CoTracker, LBM or AllTracker publish them (huggingface.co: facebook/CoTracker3_Kubric,
# ZhengGuangze/LBM, aharley/alltracker_data), unpacked.
_target_: retracker.data.datasets.kubric.Kubric
root: ${data_root}/kubric
split: null # a subfolder of root, or train: all but valid, validation, val and test; see docs/data.md
cache: ${cache}
