# At the end of a run, each stage competes with its absence, and is switched off if it loses. ~selection changes none.
_target_: retracker.training.parts.selection.Selection
num_clips: 24 # at most: of labelled_videos, filled up with model-labelled ones; without either, of data.val
num_frames: 24
size: 384 # pixels, height and width of the clips of labelled_videos
labelled:
  _target_: retracker.training.real_videos.LabelledVideos
  folder: ${labelled_videos}
  data_root: ${data_root}
model_labels: # made as `retracker self-train label` makes them
  _target_: retracker.labelling.excerpts.ModelLabels
  root: ${oc.select:textures,null} # a folder of videos; single images are not used
  teachers: tiny@256,tiny@384,lucas_kanade
  num_points: 64
  frame_step: 2 # every second frame is taken: more happens in a clip
  max_size: 640 # pixels of the longer side
  checks: {_target_: retracker.labelling.labeller.Checks, cycle_px: 2.0, confidence: 0.5, attempts: 2}
  agreement: {_target_: retracker.labelling.labeller.Agreement, agree_px: 1.0, quorum: 2, least_frames: 6}
