# Weights & Biases, with the extra `wandb`. Further keys go to wandb.init, as in +logger.tags=[baseline].
_target_: retracker.training.wandb_logger.WandbLogger
save_dir: ${paths.output_dir}
version: ${paths.date} # of TensorBoard's files, which are written too
project: ${oc.env:WANDB_PROJECT,retracker}
entity: null # a user or a team; null: that of your login
name: ${oc.env:WANDB_NAME,${name}/${paths.date}}
mode: null # online, or offline for `wandb sync`; null: as WANDB_MODE says, else online
