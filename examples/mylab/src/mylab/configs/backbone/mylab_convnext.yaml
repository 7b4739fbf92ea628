_target_: mylab.backbone.ConvNext
model_name: convnext_atto
channels: [128, 96, 64]
drop_path: 0.1
standardise: true # also switches model.refiner.centred on
