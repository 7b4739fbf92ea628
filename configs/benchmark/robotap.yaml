# RoboTAP (github.com/google-deepmind/tapnet): 265 videos, some of more than 1,300 frames.
_target_: retracker.benchmarks.tapvid.TapVidBenchmark
name: robotap
root: ${data_root}
needs: # any of these
  - "robotap/robotap_split*.pkl"
  - "robotap_split*.pkl"
  - "tapvid/robotap/robotap_split*.pkl"
  - "tapvid/robotap_split*.pkl"
subset: robotap
query_mode: first # first, or strided: queries in every 5th frame, tracked forward and backward
resolution: 256 # px per side; other sizes, or native, are reported as a category of their own
videos: null # a list of names: evaluates only these videos
max_frames: null # evaluates only the first frames of each video, as a category of its own
four_orientations: false # also evaluates each video mirrored, transposed, and both, as a category of its own
