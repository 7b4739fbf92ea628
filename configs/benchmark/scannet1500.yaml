# ScanNet-1500 with SuperGlue's pairs as LoFTR distributes them: test.npz, intrinsics.npz, scene0707_00/color ...
_target_: retracker.benchmarks.scannet1500.ScanNet1500
name: scannet1500
root: ${data_root}
needs: # any of these: the pairs
  - scannet_test_1500/test.npz
  - scannet/test.npz # as RoMa lays them out
scans: # folders below that of the pairs; the first that has scans is used
  - "." # as LoFTR lays them out
  - scans_test # as RoMa does
protocol: ${protocol.pose}
