# Precomputed features: an .npz beside each image, of SuperPoint (model.preset=SuperPoint+Boost-F) or another detector.
# Needs images that are files, as with data=booster_megadepth.
_target_: retracker.data.keypoint_pairs.FeatureFiles
suffix: .superpoint.npz # x.jpg has x.superpoint.npz
max_keypoints: 2048
pixel_centre: 0 # coordinate of the upper-left pixel's centre in these files, 0 or 0.5
