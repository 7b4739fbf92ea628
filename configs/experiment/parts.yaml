# @package _global_
# No training of the network: fit the chosen part=[...] to the weights ckpt=, on data=, and write tracker.safetensors.
name: parts
ckpt: ???
total_steps: 0
part_limit: null
textures: null # for the mixtures that cut sprites from a folder of images or videos
