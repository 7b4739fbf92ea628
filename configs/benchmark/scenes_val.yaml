# 3-D scenes with exact tracks that no training draws: 24 frames of 256 x 256 px with 64 points.
_target_: retracker.benchmarks.scenes.ScenesVal
name: scenes_val
clips: 16 # without a gap in time, and as many with one; quick: 2
quick: ${quick}
