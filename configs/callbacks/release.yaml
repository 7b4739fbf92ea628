# As `joint`, plus validation of the whole tracking pipeline, by which best.ckpt is chosen.
defaults:
  - joint
  - /dataset@pipeline.clips.rooms: synthetic
  - /dataset@pipeline.clips.sprites: sprites
  - _self_

checkpoints:
  monitor: val/pipeline_AJ
progress:
  metrics: [train/PCK@1, train/PCK@3, val/AJ, val/pipeline_AJ, val/pose_AUC@10]
pipeline:
  _target_: retracker.training.validation.PipelineValidation
  clips: # any datasets of clips; these have a seed that no training stream reaches
    rooms: {length: 3, difficulty: hard, num_frames: 24, size: 256, seed: 8888888}
    sprites: {length: 5, num_frames: 24, size: 384, pace: [0.3, 2.0], seed: 8888888}
