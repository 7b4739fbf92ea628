# The whole tracker: the stages and settings that every new model gets.
# The ablations in retracker/weights/MODEL_CARD.md show what each contributes.
layers: # of a network that starts without ckpt, where `model` does not mention them
  choice: {redetect: true} # lost points also try less certain matches
  refiner: {peaks: true} # the refiner also sees where each correlation map peaks
settings: # where they differ from the defaults, which are those of weights that store none
  motion: {forget_occluders: false}
  redetection: {rival_cells: 1.5, max_speed_cells: 2.0}
  patches: {crop_at_border: true}
  turning: {forget_frames: 3, upright_bonus: 0.03, lost_probability: 0.4}
  spots: {held_ncc: 0.97}
  visibility: {veto_odds: 3.0}
borrowed: # parts that do not depend on the network, and the weights from which a network without one takes them
  spotter: tiny
