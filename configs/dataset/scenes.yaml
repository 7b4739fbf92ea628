# 3-D scenes with jointed bodies, look-alikes, foliage, shadows and gaps in time. Nothing to download.
_target_: retracker.data.scenes.clips.Scenes
root: ${oc.select:textures,null} # a folder of images or videos for textures; null: patterns and scikit-image's photographs alone
num_stills: 5 # frames of each video that serve as textures
length: 1000000000
num_frames: ${oc.select:data.window.num_frames,24}
num_points: ${oc.select:clip_points,256}
size: ${oc.select:model.image_size,384} # px, height and width
pace: [0.45, 2.4] # slowest and fastest clips; at 1 things move by a few px per frame
gap_share: 0.3 # of the clips leave out 8 to 60 frames, after which the points are elsewhere
dense_flow: false
seed: ${seed}
