# TAP-Vid Kinetics (github.com/google-deepmind/tapnet): 1,189 videos, some of them no longer on YouTube.
_target_: retracker.benchmarks.tapvid.TapVidBenchmark
name: tapvid_kinetics
root: ${data_root}
needs: # any of these
  - "tapvid_kinetics/*_of_0010.pkl"
  - "*_of_0010.pkl"
  - "tapvid/tapvid_kinetics/*_of_0010.pkl"
  - "tapvid/*_of_0010.pkl"
subset: kinetics
query_mode: first # first, or strided: queries in every 5th frame, tracked forward and backward
resolution: 256 # px per side; other sizes, or native, are reported as a category of their own
videos: null # a list of names: evaluates only these videos
max_frames: null # evaluates only the first frames of each video, as a category of its own
four_orientations: false # also evaluates each video mirrored, transposed, and both, as a category of its own
