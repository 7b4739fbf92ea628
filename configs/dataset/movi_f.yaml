# MOVi-F of Kubric (as MOVi-E, with motion blur, up to 512 px), with tracks: made by `retracker data prepare movi`. Apache-2.0.
_target_: retracker.data.datasets.tracks_folder.Movi
root: ${data_root}/movi_f
cache: ${cache}
name: movi_f
split: train # or validation
