# Photographs under random homographies and photometric changes. Nothing to download; protocol= has no effect.
_target_: retracker.benchmarks.photo_homographies.PhotoHomographies
name: photo_homographies
folder: null # your own photographs; null: scikit-image's held-out photographs
size: [320, 240] # px, width and height of a view
pairs: 10 # per photograph and group; 2 if quick
quick: ${quick}
changes: # maximum change of each view, per group of pairs
  moderate:
    _target_: retracker.benchmarks.photo_homographies.Change
    warping:
      _target_: retracker.data.warped_images.Warping
      zoom: 1.3 # a view covers between the largest fit in the photograph and 1 / zoom of that
      turn: 15 # degrees
      scale: 0.2
      stretch: 0.1
      shift: 0.1 # fraction of the view's side
      tilt: 0.1
      bend: 0
    light:
      _target_: retracker.benchmarks.photo_homographies.Light
      brightness: 0.1
      slope: 0.1
      tint: 0.05
      gamma: 0.2
      noise: 2 # grey levels
  strong:
    _target_: retracker.benchmarks.photo_homographies.Change
    warping:
      _target_: retracker.data.warped_images.Warping
      zoom: 1.6
      turn: 25
      scale: 0.5
      stretch: 0.5
      shift: 0.15
      tilt: 0.3
      bend: 0
    light:
      _target_: retracker.benchmarks.photo_homographies.Light
      brightness: 0.3
      slope: 0.4
      tint: 0.15
      gamma: 0.6
      noise: 5
protocol:
  _target_: retracker.benchmarks.homography.HomographyProtocol
  name: photo_homographies
  image:
    _target_: retracker.benchmarks.matching.Resize
    side: stored
    px: null
    rounding: nearest
    multiple: 1
    filter: linear
  official_points: raster
  max_matches: null
  choice: surest
  solver:
    _target_: retracker.benchmarks.solvers.OpenCVHomography
    confidence: 0.99999
    max_iterations: 10000
  threshold_px: 3.0
  unit_side: null
  failure: infinite
  auc_px: [3, 5, 10]
  linear: false
