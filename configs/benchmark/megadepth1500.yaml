# MegaDepth-1500 with LoFTR's five index files: 0015_0.1_0.3 ... 0022_0.5_0.7, and the images of scenes 0015, 0022.
_target_: retracker.benchmarks.megadepth1500.MegaDepth1500
name: megadepth1500
root: ${data_root}
needs: # any of these: the folder of the index files
  - megadepth_test_1500/0015_0.1_0.3.npz # beside Undistorted_SfM
  - megadepth_test_1500/megadepth_test_1500_scene_info/0015_0.1_0.3.npz
  - megadepth_test_1500/scene_info/0015_0.1_0.3.npz
scenes: [0015_0.1_0.3, 0015_0.3_0.5, 0022_0.1_0.3, 0022_0.3_0.5, 0022_0.5_0.7]
images: megadepth_test_1500 # contains Undistorted_SfM/<scene>/images
protocol: ${protocol.pose}
