# Panning MOVi-E of Kubric (the camera turns as it moves), with tracks: made by `retracker data prepare movi`
# from LocoTrack's rendering (huggingface.co: hamacojr/LocoTrack-panning-MOVi-E); see its page for the licence.
_target_: retracker.data.datasets.tracks_folder.Movi
root: ${data_root}/panning_movi_e
cache: ${cache}
name: panning_movi_e
split: train # or validation
