# MOVi-E of Kubric (9749 clips, 24 frames, 256 px), with tracks: made by `retracker data prepare movi`. Apache-2.0.
_target_: retracker.data.datasets.tracks_folder.Movi
root: ${data_root}/movi_e
cache: ${cache}
name: movi_e
split: train # or validation
