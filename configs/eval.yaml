# python -m retracker.eval benchmark=<name or all> ckpt=<path or packaged name> data_root=<folder> [key=value ...]
defaults:
  - model: tiny # for ckpt=untrained only; a checkpoint contains its own
  - protocol: loftr # evaluation protocol of image pairs
  - benchmark: synthetic_val # may name another protocol
  - tracker: retracker # method evaluated on videos
  - matcher: retracker # method evaluated on image pairs
  - paths: default
  - _self_

# benchmark=all evaluates every benchmark found below data_root and prints one table
name: eval_${benchmark.name} # name of the results folder
ckpt: tiny # a path, a packaged name, or "untrained": random weights on the pretrained backbone
booster: null # path of the FeatureBooster for matcher=sift_boosted or orb_boosted
data_root: ${paths.data_root} # folder of all benchmarks, or any URL supported by fsspec
# Names from configs/tracker or configs/matcher, evaluated in the same run; null: the benchmark's defaults. With
# benchmark=all, names that do not apply to a benchmark are ignored.
baselines: null

device: auto # auto, cpu, cuda, cuda:1, mps, ...
precision: fp32 # or bf16. With fp32, weights with `fast_cpu` track in 16-bit integers on x86 CPUs
threads: 1 # CPU threads per process. More threads change rounding, hence results: use more processes instead (torchrun)
image_size: null # working size: frames are resized to about N x N px; null: the model's own, less for small videos
points_at_once: null # bounds memory: more points are tracked in several passes; null: all at once
group_size: null # points that go through the network at once; null: the tracker chooses, and all if they interact
visible_threshold: null # minimum probability for a visible point (videos); null: the checkpoint's
tracking: {} # overrides of retracker/stages/*/settings.py, such as tracking.verifier.enabled=false
match_threshold: null # minimum probability of a match (image pairs); null: the checkpoint's
rotations: [0] # test-time augmentation by quarter turns; [0, 1, 2, 3]: keeps the most confident of four

# Grey frames replace the middle of each video, and only the last frames are scored. These are as they were (covered),
# rolled sideways (shifted), or those of another video (absent).
gap: none # none, covered, shifted or absent
limit: null # evaluate only n items, spread evenly over the benchmark; null: all
quick: false # benchmarks that need no files: only a few items per group
check_independence: false # also track points one by one, and mark a tracker whose results then differ
independence:
  videos: 8 # number of videos
  points: 4 # points per video
worst: 3 # number of worst items that are drawn with their ground truth
diagnose: false # also give each visible position of a video the stage that lost it: a table, plots and videos
save_predictions: false # also write every prediction as .npz, with its labels
overwrite: false # evaluate again where results exist

seed: 0 # of ckpt=untrained
pretrained: auto # backbone weights of ckpt=untrained: auto, none or a path
outputs: ${paths.outputs}
paths:
  output_dir: null # null: below ``outputs``, named after the evaluation's settings, so that the same command resumes it
