# ScanNet++, the iPhone's frames undistorted, with MatchAnything's index. ScanNet++ terms of use: research only.
_target_: retracker.data.datasets.megadepth.ScanNetPP
root: ${data_root} # paths in the index start with a folder of it (dataset_name)
images: ""
index:
  _target_: retracker.data.datasets.megadepth.IndexFiles
  folder: scannet_plus/matching_indices_0.1_0.7_0.0/scene_info
  scenes: scannet_plus/matching_indices_0.1_0.7_0.0/train_list.txt
  without: []
  min_overlap: 0.1
  max_overlap: 0.7
  max_pairs: null
size: 512 # px, longer side
cache: ${cache}
