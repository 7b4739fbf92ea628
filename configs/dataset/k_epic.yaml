# K-EPIC, EgoPoints' training set (ahmaddarkhalil.github.io/EgoPoints), made from EPIC-Kitchens; CC BY-NC 4.0.
_target_: retracker.data.datasets.kubric.KEpic
root: ${data_root}/k_epic
split: train
cache: ${cache}
