# python -m retracker.train +experiment=tracking [group=choice] [key=value]
defaults:
  - _self_
  - model: tiny
  - tracking: full
  - module: default
  - loss@module.loss: tracking
  - optim@module.optimisation: adamw
  - data: synthetic
  - part: [steerer, verifier, calibration]
  - selection: default
  - trainer: default
  - callbacks: default
  - logger: tensorboard
  - paths: default

name: run # name of the output folder
seed: 0
resume: null # null, auto (the latest valid checkpoint in the output directory), or a path
ckpt: null # fine-tune these weights: a packaged name, a path or hf://USER/NAME
ckpt_skip: [] # layers that start as without ckpt, as after you removed or resized them: [refiner.levels.*.motion]
train_only: [] # layers that learn, while all others are frozen: [refiner.levels.2]; none: all that the model trains
pretrained: auto # initial backbone weights: auto, none, or a path
check_backbone: true # try a backbone of your own on the CPU before the run
compile: auto # a GPU replays the step as a CUDA graph, which is fused in long runs; true: always fused, also on a CPU; false: neither
attention: auto # attention kernel: auto (torch decides), math, flash, efficient, cudnn, or flash_attn (the package)
recompute: # activation checkpointing: less memory, more time, the same gradients
  encode: 0 # number of frames per segment; 0: off
  follow: 0
by_memory: # on GPUs, chosen for their memory; for the keys that refer to them, as in +experiment=base and small
  batch_size: 1
  encode: 0
  follow: 0
gpu_memory_gb: null # GiB that they are chosen for; null: those of this machine's smallest GPU
pilot_minutes: null # train only so long, keep nothing, and report memory, speed and the days of the whole run
global_batch: null # clips per step over all processes, reached by accumulating gradients; null: no accumulation
target_batch: null # the same, but where the processes do not divide it, the nearest number that they do
data_root: ${paths.data_root} # folder of the datasets, or any URL supported by fsspec
labelled_videos: auto # a folder of yours, to watch and to choose stages on; auto: data_root/tracks_folder_val, if any; null: none
cache:
  _target_: retracker.data.cache.DiskCache
  folder: ${paths.cache_dir}/data
  limit_gb: 0 # size of the local disk cache of decoded files, shared by all processes of a machine; 0: off
cache_tokens: false # keep DINOv2's tokens in that cache, too; it pays when clips repeat (data.distinct); a replayed step computes them
total_steps: 2000 # length of the training and of its learning-rate schedule; trainer.max_steps only stops earlier
train_network: true # false: only fit parts to the weights ckpt, as +experiment=parts does
finish: true # after the last step, fit each of part=[...] in this order, and write tracker.safetensors
part_limit: ${total_steps} # no part gets more clips or steps, so that a short run stays short; 0 or null: no limit
by_machine: # overrides that run_a100.sh adds; only a recipe can set them; false: it keeps its model and data
  without_gpu: [model=tiny]
  with_gpus: [model=base]
  with_data: [data=tracking_mix, data.batch_size=1] # with GPUs and a data root, unless the command has data=
  without_data: [data.train.synthetic.size=512, data.val.size=512] # with GPUs, but with neither of these
