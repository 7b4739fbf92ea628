# What people film to measure it: look-alikes, small and fast things, and bodies that turn, mostly before a still camera.
_target_: retracker.data.arena.Arena
root: null # a folder of images or videos to cut textures from; null: scikit-image's photographs alone
num_stills: 5 # frames of each video that serve as textures
kinds: [swarm, balls, animals, walkers] # clips take turns; there are also creatures
held_out: false # true: the clips of benchmark=arena_val
length: 1000000
num_frames: 48
num_points: 64
size: 256 # px, height and width
pace: [0.7, 1.4] # slowest and fastest clips; at 1 the fastest balls move by 80 px per frame
seed: ${seed}
