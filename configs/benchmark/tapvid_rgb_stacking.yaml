# TAP-Vid RGB-Stacking (github.com/google-deepmind/tapnet): 50 videos of 250 frames.
_target_: retracker.benchmarks.tapvid.TapVidBenchmark
name: tapvid_rgb_stacking
root: ${data_root}
needs: # any of these
  - "tapvid_rgb_stacking/tapvid_rgb_stacking.pkl"
  - "tapvid_rgb_stacking.pkl"
  - "tapvid/tapvid_rgb_stacking/tapvid_rgb_stacking.pkl"
  - "tapvid/tapvid_rgb_stacking.pkl"
subset: rgb_stacking
query_mode: first # first, or strided: queries in every 5th frame, tracked forward and backward
resolution: 256 # px per side; other sizes, or native, are reported as a category of their own
videos: null # a list of names: evaluates only these videos
max_frames: null # evaluates only the first frames of each video, as a category of its own
four_orientations: false # also evaluates each video mirrored, transposed, and both, as a category of its own
