# Your own labelled videos, scored as their owner would: <clip>.npz beside <clip>.mp4 or a folder of frames.
# They lie in data_root/tracks_folder if that has any, else in data_root itself.
_target_: retracker.benchmarks.tracks_folder.TracksFolderBenchmark
name: tracks_folder
root: ${data_root}
needs: [tracks_folder/*.npz, tracks_folder/*/*.npz] # with these, benchmark=all includes it
# Pixels by which a right position may miss its label, for clips whose .npz has no array `tolerance`.
# null: 8 pixels at 256 x 256, to which `confidence` refers.
tolerance: null
clicks: 1 # frames in which each point is clicked; each click is tracked and scored by itself
# Give each point again every so many frames, as a keyframe; null: only once.
keyframe_every: null
min_distance: null # pixels that ReTracker keeps between any two points; needs keyframe_every
review: false # count the corrections that make 95 % right: by the list of doubtful stretches, and at even distances
