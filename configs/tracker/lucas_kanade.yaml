# OpenCV's pyramidal Lucas-Kanade with a forward-backward check; settings chosen on training clips.
_target_: retracker.benchmarks.protocol.NamedMethod
name: lucas_kanade
method:
  _target_: retracker.benchmarks.baselines.LucasKanade
  settings:
    _target_: retracker.benchmarks.baselines.LucasKanadeSettings
    window: 21 # px, side of the aligned patch
    pyramid: 3 # levels above the frame itself
    round_trip: 2.0 # px, forward-backward check
    patience: 24 # frames for which a lost point is searched at its last position; 0: never
    likeness: 0.8 # minimum normalised correlation of a point that is found again
