# MegaDepth v1 with D2-Net's scene files, as glue-factory hosts them. CC BY 4.0; the photos have own licences.
_target_: retracker.data.datasets.megadepth.MegaDepthD2Net
root: ${data_root}/megadepth
images: "" # folder with Undistorted_SfM and phoenix or depth_undistorted
index:
  _target_: retracker.data.datasets.megadepth.IndexFiles
  folder: scene_info
  scenes: train_scenes_disk.txt # from FeatureBooster's repository; null: every file of the folder
# As in megadepth.yaml: test scenes, the Image Matching Challenge's scenes, and 13 of poor geometry.
  without: ["0015", "0022",
    "0008", "0019", "0021", "0024", "0025", "0032", "0063", "1589",
    "0121", "0133", "0168", "0178", "0229", "0349", "0412", "0430", "0443", "1001", "5014", "5015", "5016"]
  min_overlap: 0.1
  max_overlap: 1.0
  max_pairs: 20000 # per scene; large ones list millions
max_scale_ratio: .inf
size: 512 # px, longer side
cache: ${cache}
