# The measured figures of the manual. After a change, run: python tools/result_tables.py
#
# Each entry is one table. A page shows it between the lines <!-- results: NAME --> and <!-- end of results -->.
# Cells are copied as they are written; "" is an empty one. To show a cell in a second table, name it with &NAME, and write *NAME there.

badja:
  method: >-
    python -m retracker.eval benchmark=badja ckpt=NAME, once each, on a copy of 480p with approximate masks;
    CoTracker's row is from retracker/benchmarks/published.yaml
  machine: one core of an AMD EPYC
  columns: [tracker, "delta_seg: % near the joint", "delta_3px: % within 3 pixels"]
  rows:
    - ["`tiny`", &badja_tiny 59.6, 19.4]
    - ["`dino`", &badja_dino 71.2, 20.9]
    - ["`small`", &badja_small 70.9, 21.2]
    - [Lucas-Kanade, &badja_flow 42.4, 7.2]
    - ["CoTracker (2023), on the original data", &badja_cotracker 64.6, 17.6]

davis:
  method: >-
    python -m retracker.eval benchmark=tapvid_davis benchmark.max_frames=32 benchmark.resolution=native, on the ten videos that
    the model card names, with the shipped weights and the default settings, once each; the first column of figures is of the
    other 20 videos, and of the weights without their gates
  machine: x86 CPU
  columns: [tracker, "AJ on the other 20, without the gate", AJ on the ten, delta_avg on the ten, OA on the ten]
  rows:
    - ["`tiny`", 68.2, &davis_tiny 72.7, 83.1, 90.1]
    - ["`dino`", 70.0, &davis_dino 74.4, 83.6, 92.6]
    - ["`small`", 69.4, &davis_small 73.4, 83.8, 93.2]
    - [Lucas-Kanade, "", &davis_flow 57.6, 70.0, 76.9]

causes:
  method: >-
    python -m retracker.eval benchmark=tapvid_davis benchmark.max_frames=32 benchmark.resolution=native diagnose=true, on the ten
    videos that the model card names, once each
  machine: one core of an AMD EPYC
  columns: ["% of 4,811 visible positions", "`tiny`", "`dino`"]
  rows:
    - [right, 91.2, 92.1]
    - [the coarse match was wrong, 3.7, 4.1]
    - ["the coarse match was right, but not chosen", 0.7, 0.6]
    - [refinement drifted, 0.1, 0.3]
    - [a later stage spoilt it, 0.2, 0.2]
    - ["in place, but called hidden", 4.1, 2.7]

returns:
  method: >-
    the command of davis on the ten videos, with gap=GAP and the default settings, and for the columns without the stage
    with tracking.returns.enabled=false; one run each
  machine: one core of an AMD EPYC
  columns: [right / wrong, "`tiny`", without `returns`, "`dino`", without `returns`]
  rows:
    - [covered, 45.9 / 0.3, 36.6 / 0.4, 49.1 / 1.5, 42.6 / 1.5]
    - [shifted, 31.6 / 3.4, 0.0 / 4.3, 36.2 / 3.8, 8.2 / 3.1]
    - ["absent: wrong", 1.3, 1.3, 0.8, 0.8]

models:
  method: >-
    python tools/benchmark.py --ckpt NAME --table, for 100 points in 640 x 480 pixels, frame by frame;
    small is from a separate run of that one cell
  machine: two otherwise idle cores of an Intel Xeon at 2.0 GHz; the median of three runs
  columns: [weights, network, file, frames/s]
  rows:
    - ["`tiny`", "a CNN derived from XFeat, with 2.7 million parameters in all", 5.5 MB, &speed_tiny 10.4]
    - ["`dino`", "`tiny`, with a frozen DINOv2-S that is downloaded on first use", 5.7 MB, &speed_dino 2.2]
    - ["`small`", "a ResNet-18 and the same DINOv2-S, with a wider refiner", 18.4 MB, &speed_small 1.2]

eight:
  method: >-
    python -m retracker.eval benchmark=tracks_folder on the development videos of the model card, one click;
    benchmark.keyframe_every=50 for the last column
  machine: x86 CPU
  columns: [right / wrong, Lucas-Kanade, "`tiny`", "`dino`", "`small`", "`tiny`, a keyframe every 50 frames"]
  rows:
    - [animals, 35 / 24, 84.7 / 3.6, 85.7 / 3.9, 74.5 / 9.6, 99.5 / 0.2]
    - [look-alikes, 48 / 29, 83.8 / 8.0, 87.5 / 9.0, 78.8 / 18.0, 96.8 / 0.8]
    - [small and fast, 3 / 75, 59.6 / 6.4, 57.7 / 7.9, 60.1 / 4.9, 81.7 / 3.5]
    - [wrong with a confidence above 0.9, "", 0.0, 0.0, 6.1, 0.0]
    - [corrections needed per 100 positions, 5.8, 1.5, 1.6, 1.9, ""]

further:
  method: >-
    python -m retracker.eval benchmark=tracks_folder on the test videos of the model card, one click;
    a kind is the mean of its videos, and the mean of the videos weights each kind by their number
  machine: x86 CPU
  columns: [right / wrong, videos, "`tiny`", "`dino`", Lucas-Kanade]
  rows:
    - [animals, 2, 78.5 / 0.0, 98.0 / 0.0, 42.4 / 8.7]
    - [limbs, 4, 31.6 / 12.7, 40.9 / 14.1, 22.1 / 50.0]
    - [long videos, 1, 59.6 / 13.7, 53.8 / 20.5, 17.6 / 52.5]
    - [look-alikes, 2, 70.6 / 18.6, 77.3 / 13.4, 42.7 / 17.3]
    - [small and fast, 2, 92.5 / 2.5, 95.0 / 0.0, 50.0 / 42.5]
    - [tissue and materials, 1, 100.0 / 0.0, 100.0 / 0.0, 100.0 / 0.0]
    - [mean of the videos, 12, &test_tiny 64.1 / 8.9, &test_dino 71.5 / 8.6, &test_flow 39.7 / 32.5]
    - [mean of these kinds, "", 72.1 / 7.9, 77.5 / 8.0, 45.8 / 28.5]

dogman:
  method: >-
    the five pairs of HPatches' v_dogman at their stored size; retracker.match with its defaults, the others as in
    configs/matcher/; homographies by retracker.verify
  machine: x86 CPU
  columns: [method, share of matches within 3 pixels, pairs with a mean corner error below 5 pixels]
  rows:
    - ["`tiny`", 0.89, 4]
    - ["`tiny`, `rectify=False`", 0.67, 3]
    - [ALIKED + LightGlue, 0.81, 3]
    - [SIFT, 0.64, 3]
    - [XFeat, 0.57, 4]

ablations:
  method: >-
    python tools/ablations.py --ckpt tiny --data-root /data --videos development/ test/ --clicks 3, with tiny before it had a gate; the changes
    and their intervals over videos, by Student's t on the paired differences
  machine: Intel Xeon at 2.0 GHz, one thread
  columns: [variant, "DAVIS: AJ", "development: right", "development: wrong", "test: right", "test: wrong"]
  rows:
    - ["all stages", 72.6, 76.2, 7.9, 66.8, 7.6]
    - ["no search near the last place", +0.0 ± 0.7, -0.3 ± 0.6, -0.1 ± 0.4, +0.2 ± 1.0, -0.2 ± 0.6]
    - ["no turning of templates", +0.1 ± 0.8, -9.8 ± 14.1, -0.1 ± 2.1, -3.6 ± 6.0, -0.8 ± 1.1]
    - ["no tracking of small objects", +0.4 ± 0.5, -21.9 ± 28.6, +7.1 ± 8.8, -3.7 ± 11.2, +1.0 ± 5.3]
    - ["no detection of slowly moving objects", +0.0 ± 0.0, +0.1 ± 0.8, +0.6 ± 1.0, +0.3 ± 0.5, +0.0 ± 0.0]
    - ["no tracking of dots", +0.0 ± 0.0, -0.4 ± 1.0, +0.2 ± 0.5, +0.0 ± 0.0, +0.0 ± 0.0]
    - ["no verifier", -0.8 ± 1.9, +0.6 ± 1.1, +2.6 ± 3.0, +5.3 ± 6.5, +7.7 ± 6.6]
    - ["no motion layers, small objects or verifier", -1.0 ± 2.4, -21.4 ± 29.0, +22.2 ± 17.8, +3.1 ± 14.0, +12.7 ± 13.2]
    - ["no patch alignment: only the network and turning", -5.1 ± 3.0, -18.0 ± 27.6, +22.3 ± 18.5, +3.3 ± 13.9, +10.8 ± 10.2]

projects:
  method: >-
    retracker learn with the defaults of release 0.7.0, once on each project; the mean of the projects
  machine: not recorded
  columns: [detectors of `retracker learn`, "% right", "% wrong"]
  rows:
    - [on eleven projects of other people, 83, 6]

detector:
  method: >-
    retracker.learn with its defaults on each task's project, then retracker.track on its test videos, with a look at every frame; one run;
    a task is the mean of its videos. Minutes are processor time, with the other core busy
  machine: one core of an AMD EPYC
  columns: [task, labelled frames, right, wrong, confidently wrong, minutes to learn]
  rows:
    - ["a mouse in an open field, in another video", 10, 98.8, 0.0, 0.0, 3.1]
    - ["a mouse's paws in two views, in 70 other stills", 20, 92.6, 1.7, 0.0, 4.2]
    - ["horses' legs, on three other horses", 12, 85.5, 2.5, 0.4, 6.7]
    - ["two flies with legs, in the next 1,024 frames", 5, 92.9, 2.3, 1.1, 3.9]
    - ["two mice, in the next 400 frames", 10, 77.0, 11.4, 5.5, 6.4]
    - ["a mouse seen from all sides, in 99 stills of another recording", 18, 75.5, 3.3, 0.0, 4.2]
    - ["a tongue in ultrasound, in 100 other stills", 20, 76.0, 3.2, 0.7, 3.5]
    - ["a head-fixed mouse with a joystick, in 25 other stills", 15, 85.7, 3.1, 0.0, 4.3]
    - ["players, a ball and a court's corners, in ten other stills", 10, 93.3, 3.3, 0.0, 4.7]
    - [mean, "", 86.4, 3.4, 0.9, 4.6]

detector_speed:
  method: >-
    retracker track with the detectors of the table detector on 100 to 2,330 frames of their test videos, less the time of a run of 8 frames;
    processor time, the median of three or four runs; the hours are for 3.6 million frames at that rate
  machine: one core of an Intel Xeon at 2.0 GHz, shared with several other programs
  columns: [video, outputs, frames/s, hours for a study]
  rows:
    - ["a mouse in an open field, 640 x 480", tracks, 94, 11]
    - ["", tracks and a drawn video, 46, 22]
    - ["the same, enlarged to 1920 x 1080", tracks, 56, 18]
    - ["", tracks and a drawn video, 17, 60]
    - ["the same at 640 x 480, with a second animal that never comes", tracks, 33, 30]
    - ["two flies with legs, 384 x 384", tracks, 23, 44]
    - ["a horse's legs, 828 x 466", tracks, 20, 51]
    - ["two mice that often touch, 1024 x 768", tracks, 8.5, 117]

deeplabcut:
  method: >-
    DeepLabCut 3.0.2, scored like detector; one run; minutes are processor time of the training alone. The backbone was resnet50
    instead of resnet50_gn, and all labelled frames were used for training. The full schedule had the default 200 epochs, batch size
    and learning rates, crops of 320 x 240 pixels instead of 448 x 448, and no validation, so its last snapshot was scored. The short
    runs had a batch size of 1 with frozen batch statistics, and a learning rate of 0.0002 that fell to a fifth after 80% of the time
    and to a fiftieth after 95%; the 15 minutes continue the first 5 with a second such schedule. Their crops were 208 pixels wide
    and high, or 160 for the mouse seen from all sides, and the frames of the paws were halved in size
  machine: one core of an Intel Xeon at 2.0 GHz
  columns: [task, minutes to learn, DeepLabCut's right / wrong, right without a cut-off]
  rows:
    - ["a mouse's paws", "5", "54 / 2", "76"]
    - ["a mouse's paws", "15", "64 / 2", "82"]
    - [a mouse seen from all sides, "5.8", "31 / 4", "54"]
    - [a tongue in ultrasound, "6.5", "57 / 1", "69"]
    - ["a tongue in ultrasound, with the full schedule", "78", "51 / 1", "65"]

reconstruction:
  method: >-
    retracker track VIDEO --cover 300 --max-frames 150 --save npz,colmap with tiny, then python tools/compare_with_sift.py on the
    five folders in one run, with pycolmap 4.2.1; the videos are air_island, air_pool, carton_markers, path_hero7 and turn_frog
  machine: one core of an AMD EPYC
  columns: [video, matches, keyframes registered, 3-D points, mean track length, reprojection error in pixels, CPU seconds]
  rows:
    - [drone around an island, tracks, 4 of 4, 254, 3.9, 0.25, 0.5 or less]
    - ["", SIFT, 4 of 4, "1,186", 3.6, 0.21, 3]
    - [drone around a water park, tracks, 6 of 6, 288, 5.6, 0.39, 1]
    - ["", SIFT, 6 of 6, "2,634", 4.3, 0.33, 7]
    - [walk around a carton, tracks, 33 of 33, 837, 10.4, 0.46, 2]
    - ["", SIFT, 33 of 33, "3,360", 6.4, 0.45, 15]
    - [walk along a path, tracks, 24 of 24, 718, 6.6, 0.68, 3]
    - ["", SIFT, 24 of 24, "1,293", 5.4, 0.59, 15]
    - [towards a toy frog, tracks, 17 of 17, 348, 14.4, 0.41, 1]
    - ["", SIFT, 17 of 17, "4,365", 9.0, 0.49, 28]

overview:
  method: the cells of badja, davis, further and models
  machine: as there
  columns: [tracker, "BADJA: % near the joint", "DAVIS: average Jaccard", "test videos: % right / wrong", frames/s]
  rows:
    - ["`tiny`", *badja_tiny, *davis_tiny, *test_tiny, *speed_tiny]
    - ["`dino`", *badja_dino, *davis_dino, *test_dino, *speed_dino]
    - ["`small`", *badja_small, *davis_small, "", *speed_small]
    - ["Lucas-Kanade, the classical tracker", *badja_flow, *davis_flow, *test_flow, ""]
    - ["CoTracker (2023)", *badja_cotracker, "", "", ""]
