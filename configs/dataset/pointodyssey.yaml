# PointOdyssey (pointodyssey.com), any release; CC BY-NC-SA 4.0.
_target_: retracker.data.datasets.pointodyssey.PointOdyssey
root: ${data_root}/pointodyssey
split: train # train, val, test or sample
cache: ${cache}
inflated_gb: 120 # of labels kept unpacked in cache.folder, even with cache.limit_gb=0; 0: unpack them for each clip
