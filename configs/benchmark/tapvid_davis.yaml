# TAP-Vid DAVIS (github.com/google-deepmind/tapnet): 30 videos.
_target_: retracker.benchmarks.tapvid.TapVidBenchmark
name: tapvid_davis
root: ${data_root}
needs: # any of these
  - "tapvid_davis/tapvid_davis.pkl"
  - "tapvid_davis.pkl"
  - "tapvid/tapvid_davis/tapvid_davis.pkl"
  - "tapvid/tapvid_davis.pkl"
subset: davis
query_mode: first # first, or strided: queries in every 5th frame, tracked forward and backward
resolution: 256 # px per side; other sizes, or native, are reported as a category of their own
videos: null # a list of names: evaluates only these videos
max_frames: null # evaluates only the first frames of each video, as a category of its own
four_orientations: false # also evaluates each video mirrored, transposed, and both, as a category of its own
