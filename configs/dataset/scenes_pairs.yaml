# Image pairs with dense flow: two frames of a 3-D scene, far apart. Nothing to download.
_target_: retracker.data.scenes.clips.Scenes
root: ${oc.select:textures,null} # as in scenes.yaml
num_stills: 5
length: 1000000000
num_frames: 2
num_points: ${oc.select:clip_points,256}
size: ${oc.select:model.image_size,384}
pace: [4.0, 40.0] # frames between the two images
gap_share: 0.0
dense_flow: true
seed: ${seed}
