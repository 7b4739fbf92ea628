# scikit-image's photographs, without those that are held out.
defaults: [warped, _self_]
pictures:
  _target_: retracker.data.warped_images.Photographs
  held_out: false
