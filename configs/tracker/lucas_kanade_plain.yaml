# OpenCV's pyramidal Lucas-Kanade as most scripts use it: from frame to frame, without searching for lost points.
_target_: retracker.benchmarks.protocol.NamedMethod
name: lucas_kanade_plain
method:
  _target_: retracker.benchmarks.baselines.PlainLucasKanade
  window: 21 # px, side of the aligned patch
  pyramid: 4 # levels above the frame itself
  round_trip: 2.0 # px, forward-backward check
