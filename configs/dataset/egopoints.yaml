# EgoPoints: hand-labelled tracks in EPIC-Kitchens (ahmaddarkhalil.github.io/EgoPoints); videos CC BY-NC 4.0.
_target_: retracker.data.datasets.egopoints.EgoPoints
root: ${data_root}/ego_points
cache: ${cache}
