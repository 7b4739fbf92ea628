# A folder of videos without labels, for the spotter and for distillation.
_target_: retracker.data.datasets.videos.UnlabelledVideos
root: ${data_root}/videos
num_frames: 31
strides: [1]
latest_start: 90 # frame
short_side: 360 # px, at most
num_points: 104 # at random places of the first frame
