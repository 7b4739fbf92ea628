# Pseudo-labelled clips, as `retracker self-train label` writes them.
_target_: retracker.data.datasets.tracks_folder.PseudoLabels
root: ${data_root}/self_training/train
hidden: false # true: also use labels of occluded points
cache: ${cache}
