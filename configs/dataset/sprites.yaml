# Layered clips of articulated figures, cut from real pictures. Clip n is a function of (seed, n) and the pictures.
_target_: retracker.data.sprites.Sprites
root: null # a folder of images or videos; null: scikit-image's photographs alone
num_stills: 5 # frames of each video that serve as textures
length: 1000000
num_frames: 10
num_points: 64
size: 256 # px, height and width
pace: [0.5, 2.5] # slowest and fastest clips; at 1 things move by a few px per frame
seed: ${seed}
