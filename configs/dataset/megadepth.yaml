# MegaDepth v1 (depth) with D2-Net's undistorted images and LoFTR's index. CC BY 4.0; the photos have own licences.
_target_: retracker.data.datasets.megadepth.MegaDepth
root: ${data_root}/megadepth
images: train # folder with Undistorted_SfM and phoenix or depth_undistorted; "": the root itself
index:
  _target_: retracker.data.datasets.megadepth.IndexFiles
  folder: index/scene_info_0.1_0.7 # DKM and RoMa: prep_scene_info, with scenes=null
  scenes: index/trainvaltest_list/train_list.txt
# Excluded: the test scenes 0015 and 0022, the Image Matching Challenge's scenes, and 13 of poor geometry.
  without: ["0015", "0022",
    "0008", "0019", "0021", "0024", "0025", "0032", "0063", "1589",
    "0121", "0133", "0168", "0178", "0229", "0349", "0412", "0430", "0443", "1001", "5014", "5015", "5016"]
  min_overlap: 0.1
  max_overlap: 0.7
  max_pairs: null
size: 512 # px, longer side
cache: ${cache}
