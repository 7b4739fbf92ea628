# The public datasets that `retracker data download` knows; catalogue.py explains the keys, and docs/data.md lists the entries.
# A comment names the source of an address. Sizes without a source are what users report of the files.
# Of entries that share a dataset's folder, a training that misses it suggests the first.

tapvid_davis: # google-deepmind/tapnet: tapnet/tapvid/README.md, and README.md for the licences
  title: TAP-Vid DAVIS, 30 real videos
  address: https://storage.googleapis.com/dm-tapnet
  files: [tapvid_davis.zip]
  size: 1.7 GB
  licence: CC BY 4.0; the videos have their own
  folder: tapvid/tapvid_davis
  holds: tapvid_davis.pkl
  dataset: tapvid
  settings: {subset: davis}

robotap: # as tapvid_davis
  title: RoboTAP, 265 real videos of robots
  address: https://storage.googleapis.com/dm-tapnet/robotap
  files: [robotap.zip]
  size: 13.6 GB
  licence: CC BY 4.0
  folder: tapvid/robotap
  holds: robotap_split*.pkl
  dataset: tapvid
  settings: {subset: robotap}

tapvid_rgb_stacking: # as tapvid_davis
  title: TAP-Vid RGB-Stacking, 50 rendered videos
  address: https://storage.googleapis.com/dm-tapnet
  files: [tapvid_rgb_stacking.zip]
  size: 0.2 GB
  licence: CC BY 4.0
  folder: tapvid/tapvid_rgb_stacking
  holds: tapvid_rgb_stacking.pkl
  dataset: tapvid
  settings: {subset: rgb_stacking}

kubric: # George-Zhuang/lbm: assets/train.md, which states the size but not the names of the archives
  title: LBM's Kubric, 11,000 recordings of 24 frames
  address: https://huggingface.co/datasets/ZhengGuangze/LBM
  files: ["train/*"]
  size: 128 GB
  licence: unknown
  folder: kubric/lbm
  holds: "*/frames"
  unused: [depths]
  dataset: kubric

kubric_cotracker3: # gorkaydemir/track_on: dataset/README.md. The licence is what users report of its page.
  title: CoTracker3's Kubric, 5,869 recordings of 120 frames
  address: https://huggingface.co/datasets/facebook/CoTracker3_Kubric
  files: ["*.tar.gz"]
  size: about 1.8 TB
  licence: Apache-2.0
  folder: kubric/cotracker3
  holds: "*/frames"
  unused: [depths, "*_trajs_2d.npy", "*_visibility.npy"] # the two files repeat the labels
  labels: [coords, visibility] # three quarters of their file are depth and segmentations
  dataset: kubric

kubric_alltracker24: # aharley/alltracker: README.md
  title: AllTracker's Kubric of 24 frames
  address: https://huggingface.co/datasets/aharley/alltracker_data
  files: [kubric_au.tar.gz]
  size: unknown
  licence: unknown
  folder: kubric/alltracker24
  holds: "*/frames"
  dataset: kubric

kubric_alltracker64: # as kubric_alltracker24
  title: AllTracker's Kubric of 64 frames
  address: https://huggingface.co/datasets/aharley/alltracker_data
  files: [ce64_kub_aa, ce64_kub_ab, ce64_kub_ac]
  size: unknown
  licence: unknown
  folder: kubric/alltracker64
  holds: "*/frames"
  dataset: kubric

pointodyssey: # The author's copy on the hub, by its users' scripts. The licence is that of y-zheng18/point_odyssey: README.md.
  title: PointOdyssey 1.2, splits train and val
  address: https://huggingface.co/datasets/aharley/pointodyssey
  files: [val.tar.gz, "train.tar.gz.part*"]
  size: 155 GB
  licence: CC BY-NC-SA 4.0
  folder: pointodyssey
  holds: "*/*/rgbs"
  unused: [depths, masks, normals]
  dataset: pointodyssey

pointodyssey_test: # as pointodyssey
  title: PointOdyssey 1.2, split test, for the benchmark
  address: https://huggingface.co/datasets/aharley/pointodyssey
  files: [test.tar.gz]
  size: 26.5 GB
  licence: CC BY-NC-SA 4.0
  folder: pointodyssey
  holds: "*/*/rgbs"
  unused: [depths, masks, normals]
  dataset: pointodyssey
  settings: {split: test}

hpatches: # The author's copy on the hub, by its users' scripts. The size is that of hpatches/hpatches-dataset: README.md.
  title: HPatches, the full sequences
  address: https://huggingface.co/datasets/vbalnt/hpatches
  files: [hpatches-sequences-release.zip]
  size: 1.3 GB
  licence: unknown
  folder: hpatches-sequences-release
  holds: "*/H_1_2"

megadepth_d2net: # cvg/glue-factory: gluefactory/datasets/megadepth.py
  title: MegaDepth with D2-Net's scene files, as glue-factory hosts it
  address: https://cvg-data.inf.ethz.ch/megadepth
  files: [Undistorted_SfM.tar.gz, depth_undistorted.tar.gz, scene_info.tar.gz]
  size: about 420 GB
  licence: CC BY 4.0; the photographs have their own
  folder: megadepth
  holds: "*/[0-9][0-9][0-9][0-9]*"
  dataset: megadepth_d2net
  settings: {index.scenes: "null"}
  by_hand: >-
    Copy train_scenes_disk.txt and valid_scenes_disk.txt from datasets/megadepth_utils of github.com/SJTU-ViSYS/FeatureBooster into
    its folder.

tapvid_kinetics: # as tapvid_davis
  title: TAP-Vid Kinetics, 1,000 real videos
  address: https://github.com/google-deepmind/tapnet/tree/main/tapnet/tapvid
  size: unknown
  licence: CC BY 4.0; the videos have their own
  folder: tapvid/tapvid_kinetics
  by_hand: Only the labels are published. Get the validation videos of Kinetics-700-2020, and join both with generate_tapvid.py.

panning_movi_e: # LocoTrack's README.md. Google has published only the scripts that render it.
  title: Panning MOVi-E, as LocoTrack rendered it
  address: https://huggingface.co/datasets/hamacojr/LocoTrack-panning-MOVi-E
  size: 273 GB
  licence: unknown
  folder: panning_movi_e
  by_hand: >-
    It is a TensorFlow dataset without tracks. Fetch it with `hf download hamacojr/LocoTrack-panning-MOVi-E --repo-type dataset
    --local-dir COPY`, and convert it with `retracker data prepare movi panning_movi_e/256x256 FOLDER --source COPY`.

movi_e: &movi
  title: Kubric's MOVi-E
  address: gs://kubric-public/tfds
  size: unknown
  licence: Apache-2.0
  folder: movi_e
  by_hand: Convert it with `retracker data prepare movi movi_e/256x256 FOLDER`, which needs TensorFlow.

movi_f:
  <<: *movi
  title: Kubric's MOVi-F
  folder: movi_f
  by_hand: Convert it with `retracker data prepare movi movi_f/512x512 FOLDER`, which needs TensorFlow.

k_epic: &egopoints # gorkaydemir/track_on: dataset/README.md
  title: K-EPIC
  address: https://ahmaddarkhalil.github.io/EgoPoints/
  size: unknown
  licence: CC BY-NC 4.0
  folder: k_epic
  by_hand: The page links to one archive on Dropbox, which has the folders k_epic and ego_points. Unpack it into data_root.

egopoints:
  <<: *egopoints
  title: EgoPoints
  folder: ego_points

flyingthings: # aharley/pips: README.md
  title: FlyingThings3D and FlyingThings++
  address: https://lmb.informatik.uni-freiburg.de/resources/datasets/SceneFlowDatasets.en.html
  size: 311 GB of flow, 80 GB of tracks, and the frames
  licence: research only
  folder: flyingthings
  by_hand: >-
    Get FlyingThings3D's frames (cleanpass, WebP), optical flow and object index. The dataset flyingthings_flow reads these;
    flyingthings also needs the tracks that make_trajs.py of github.com/aharley/pips writes.

dynamic_replica: # facebookresearch/dynamic_stereo: README.md
  title: Dynamic Replica
  address: https://dynamic-stereo.github.io/
  size: 1.8 TB for train and 106 GB for valid, unpacked
  licence: CC BY-NC 4.0
  folder: dynamic_replica
  by_hand: >-
    Accept the licence there to get links.json, and give that to scripts/download_dynamic_replica.py of
    github.com/facebookresearch/dynamic_stereo.

megadepth: # zju3dv/LoFTR: docs/TRAINING.md
  title: MegaDepth with LoFTR's index
  address: https://github.com/zju3dv/LoFTR/blob/master/docs/TRAINING.md
  size: 213 GB, and D2-Net's images
  licence: CC BY 4.0; the photographs have their own
  folder: megadepth
  by_hand: >-
    The page links to the depth maps, and to D2-Net's images, the index and MegaDepth-1500 on Google Drive. The contents of
    megadepth_indices go into index/. The same scenes with another index can be downloaded as megadepth_d2net.

scannet: # as megadepth
  title: ScanNet with LoFTR's index
  address: https://github.com/ScanNet/ScanNet#scannet-data
  size: unknown
  licence: research only
  folder: scannet
  by_hand: >-
    Apply there, and export the scans with its SensReader for Python. docs/TRAINING.md of github.com/zju3dv/LoFTR links to the
    index and to ScanNet-1500. The contents of scannet_indices go into index/.

scannetpp:
  title: ScanNet++
  address: https://kaldir.vc.in.tum.de/scannetpp/
  size: unknown
  licence: research only
  folder: scannet_plus
  by_hand: Apply there for the iPhone's data, and undistort them with its toolbox. MatchAnything's README links to the index.

yfcc:
  title: YFCC100M's test scenes
  address: https://github.com/zjhthu/OANet
  size: unknown
  licence: unknown
  folder: yfcc100m
  by_hand: Its download_data.sh fetches raw_data_yfcc.tar.gz. The list of pairs is among SuperGlue's assets.
