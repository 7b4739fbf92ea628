# Held-out photographs of scikit-image under random homographies.
defaults: [warped, _self_]
pictures:
  _target_: retracker.data.warped_images.Photographs
  held_out: true
size: 480
warping: {zoom: 1.2, turn: 30}
