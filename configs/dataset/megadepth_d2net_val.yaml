# Validation during training: 64 fixed pairs of the MegaDepth scenes that DISK validates on; none is a test scene.
_target_: retracker.data.excerpts.PairExcerpts
pairs:
  _target_: retracker.data.datasets.megadepth.MegaDepthD2Net
  root: ${data_root}/megadepth
  images: "" # folder with Undistorted_SfM and phoenix or depth_undistorted
  index:
    _target_: retracker.data.datasets.megadepth.IndexFiles
    folder: scene_info
    scenes: valid_scenes_disk.txt # from FeatureBooster's repository
    # Test scenes, and the Image Matching Challenge's scenes.
    without: ["0015", "0022", "0008", "0019", "0021", "0024", "0025", "0032", "0063", "1589"]
    min_overlap: 0.1
    max_overlap: 0.7
    max_pairs: 100 # per scene
  max_scale_ratio: .inf
  size: 256 # px, longer side
  cache: ${cache}
num_clips: 64
num_points: 128
dense: true # for images in TensorBoard
