# Beetles: tracks.npy beside a folder of images.
_target_: mylab.beetles.Beetles
root: ${data_root}/beetles
cache: ${cache}
