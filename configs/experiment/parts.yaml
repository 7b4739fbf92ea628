# @package _global_
# No training of the network: fit the chosen part=[...] to the weights ckpt=, on data=, and write tracker.safetensors.
name: parts
by_machine: false # run_a100.sh keeps this model and these data
ckpt: ???
train_network: false
total_steps: 0 # so the parts have no limit, unless part_limit= or +debug=fast sets one
textures: null # for the mixtures that cut sprites from a folder of images or videos
