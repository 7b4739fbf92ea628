# Your own videos without labels, for part=[spotter]: data.train.videos.root=<folder>. The network cannot learn from them.
defaults:
  - base
  - /dataset@train.videos: videos
  - /dataset@val: synthetic_short
  - override /transform@transform: none
