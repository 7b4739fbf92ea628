# The images of a folder, at any depth.
defaults: [warped, _self_]
pictures:
  _target_: retracker.data.warped_images.PictureFolder
  root: ${data_root}/warped_images
  cache: ${cache}
