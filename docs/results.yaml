# The measured figures of the manual. After a change, run: python tools/result_tables.py
#
# Each entry is one table. A page shows it between the lines <!-- results: NAME --> and <!-- end of results -->.
# Cells are copied as they are written; "" is an empty one. A figure that two tables show is written once,
# as &name, and repeated as *name.

badja:
  method: >-
    python -m retracker.eval benchmark=badja ckpt=NAME, once each, on a copy of 480p with approximate masks;
    CoTracker's row is from retracker/benchmarks/published.yaml
  machine: one core of an AMD EPYC
  columns: [tracker, "delta_seg: % near the joint", "delta_3px: % within 3 pixels"]
  rows:
    - ["`tiny`", 59.7, 19.3]
    - ["`dino`", 63.3, 20.8]
    - ["`small`", 64.7, 21.1]
    - [Lucas-Kanade, 42.4, 7.2]
    - ["CoTracker (2023), on the original data", 64.6, 17.6]

badja_videos:
  method: the same runs as badja
  machine: one core of an AMD EPYC
  columns: [delta_seg / delta_3px, scored positions, "`tiny`", "`dino`", "`small`", Lucas-Kanade]
  rows:
    - [bear, 280, 79.3 / 25.7, 82.9 / 25.4, 81.1 / 23.9, 62.9 / 12.5]
    - [camel, 311, 84.9 / 26.0, 87.8 / 24.4, 82.3 / 17.4, 64.0 / 9.0]
    - [cows, 374, 81.8 / 29.1, 83.4 / 34.0, 88.5 / 30.5, 71.4 / 16.0]
    - [dog, 174, 44.8 / 4.0, 49.4 / 6.9, 51.7 / 8.0, 36.2 / 1.1]
    - [dog-agility, 29, 13.8 / 0.0, 17.2 / 0.0, 13.8 / 0.0, 6.9 / 0.0]
    - [horsejump-high, 151, 46.4 / 21.2, 51.0 / 24.5, 62.9 / 29.8, 20.5 / 4.0]
    - [horsejump-low, 191, 67.0 / 28.8, 71.2 / 30.4, 72.3 / 38.2, 35.1 / 7.9]

davis:
  method: >-
    python -m retracker.eval benchmark=tapvid_davis benchmark.max_frames=32, on the ten videos that the model card names;
    benchmark.resolution=native but for 256 x 256, and benchmark.four_orientations=true for the means
  machine: x86 CPU
  columns: [tracker, input, AJ, delta_avg, OA]
  rows:
    - ["`tiny`", "original frames, 854 x 480", 72.7, 83.1, 90.1]
    - ["`tiny`", mean of four orientations, 72.6, 82.3, 90.1]
    - ["`tiny`", "256 x 256, the standard protocol", 67.4, 78.2, 89.0]
    - ["`dino`", original frames, 74.3, 83.6, 92.5]
    - ["`dino`", mean of four orientations, 73.7, 83.2, 92.3]
    - ["`dino`", 256 x 256, 68.0, 78.5, 90.0]
    - ["`small`", original frames, 73.3, 83.2, 92.7]
    - ["`small`", mean of four orientations, 72.1, 82.5, 91.5]
    - [Lucas-Kanade, original frames, 57.6, 70.0, 76.9]
    - [Lucas-Kanade, 256 x 256, 46.0, 58.6, 80.5]

davis_others:
  method: as davis, on the first 32 frames of the other 20 videos of TAP-Vid DAVIS; release 0.3.0, and 0.6.0 for dino
  machine: x86 CPU
  columns: [tracker, AJ on the other 20 videos]
  rows:
    - ["`tiny`", &tiny_others 68.2]
    - ["`dino`", &dino_others 70.0]
    - ["`dino-v1`", 68.9]

models:
  method: >-
    python tools/benchmark.py --ckpt NAME --table, for 100 points in 640 x 480 pixels, frame by frame;
    small is from a separate run of that one cell
  machine: two otherwise idle cores of an Intel Xeon at 2.0 GHz; the median of three runs
  columns: [weights, network, file, frames/s]
  rows:
    - ["`tiny`", "a CNN derived from XFeat, with 2.7 million parameters in all", 5.5 MB, 10.4]
    - ["`dino`", "`tiny`, with a frozen DINOv2-S that is downloaded on first use", 5.7 MB, 2.2]
    - ["`small`", "a ResNet-18 and the same DINOv2-S, with a wider refiner", 18.4 MB, 1.2]

dino_every:
  method: >-
    python tools/benchmark.py --ckpt NAME --dino-every 4 --threads 1 --frames 12 --points N, the median of five alternating runs;
    AJ in four orientations as in the table davis, and right / wrong as in the table eight, with tracking.dino.every=1 and 4
  machine: one core of an otherwise idle AMD EPYC with AVX-512
  columns: [weights, DINOv2 looks at, "frames/s, 20 points", "frames/s, 100 points", AJ on DAVIS, right / wrong on the development videos]
  rows:
    - ["`dino`", every frame, 8.1, 7.4, 73.7, 77.6 / 6.6]
    - ["`dino`", every fourth, 18.5, 15.1, 73.2, 78.0 / 5.4]
    - ["`small`", every frame, 6.4, 5.3, 72.2, 70.8 / 10.9]
    - ["`small`", every fourth, 13.1, 9.2, 72.1, 74.5 / 8.5]

eight:
  method: >-
    python -m retracker.eval benchmark=tracks_folder on the development videos of the model card, one click;
    benchmark.keyframe_every=50 for the last column
  machine: x86 CPU
  columns: [right / wrong, Lucas-Kanade, "`tiny`", "`dino`", "`small`", "`tiny`, a keyframe every 50 frames"]
  rows:
    - [animals, 35 / 24, 84.7 / 3.6, 87.6 / 2.2, 74.4 / 9.7, 99.5 / 0.3]
    - [look-alikes, 48 / 29, 84.0 / 8.0, 86.5 / 10.4, 78.6 / 18.3, 96.8 / 0.8]
    - [small and fast, 3 / 75, 59.6 / 6.4, 57.7 / 7.9, 59.4 / 4.9, 79.2 / 5.9]
    - [wrong with a confidence above 0.9, "", 0.0, 0.0, 6.2, 0.0]
    - [corrections needed per 100 positions, 5.8, 1.5, 1.4, 1.9, ""]

further:
  method: >-
    python -m retracker.eval benchmark=tracks_folder on the test videos of the model card, one click;
    a kind is the mean of its videos
  machine: x86 CPU
  columns: [right / wrong, "`tiny`", "`dino`", Lucas-Kanade]
  rows:
    - [animals, 78.5 / 0.0, 98.0 / 0.0, 42.4 / 8.7]
    - [limbs, &tiny_limbs 31.6 / 12.8, &dino_limbs 40.1 / 14.8, &lk_limbs 22.1 / 50.0]
    - [long videos, 59.6 / 14.5, 53.7 / 20.7, 17.6 / 52.5]
    - [look-alikes, 71.2 / 17.9, 77.3 / 13.4, 42.7 / 17.3]
    - [small and fast, 92.5 / 2.5, 95.0 / 0.0, 50.0 / 42.5]
    - [tissue and materials, 100.0 / 0.0, 100.0 / 0.0, 100.0 / 0.0]
    - [mean of these kinds, &tiny_test 72.2 / 8.0, &dino_test 77.3 / 8.1, &lk_test 45.8 / 28.5]

eight_checked:
  method: tiny on the development videos, without and with retracker.check; positions that are visible with a confidence of 0.6 or more
  machine: x86 CPU
  columns: [right / wrong labels, animals, look-alikes, small and fast]
  rows:
    - [unchecked, 81.9 / 0.8, 78.3 / 6.8, 41.9 / 1.2]
    - [checked, 74.4 / 0.0, 70.1 / 0.0, 32.1 / 0.0]

review:
  method: python -m retracker.eval benchmark=tracks_folder benchmark.review=true, with tiny and one click; the second row after retracker.check
  machine: x86 CPU
  columns: [videos, "wrong positions listed, %", "right positions listed, %"]
  rows:
    - [development videos, 99, 22]
    - ["development videos, with `--check`", 100, 28]
    - [test videos, 69, 17]

rendered:
  method: python -m retracker.eval benchmark=synthetic_val ckpt=tiny
  machine: x86 CPU
  columns: [tracker, clips, AJ, delta_avg, OA]
  rows:
    - ["`tiny`", easy, 98.4, 99.5, 99.2]
    - ["`tiny`", medium, 85.3, 91.1, 94.3]
    - ["`tiny`", hard, 63.4, 73.1, 84.4]
    - ["`tiny`", all, 82.4, 87.9, 92.6]
    - [Lucas-Kanade, all, 54.1, 61.0, 77.8]

earlier_weights:
  method: as davis, on the original frames
  machine: x86 CPU
  columns: [weights, how they differ from `tiny`, AJ, delta_avg, OA]
  rows:
    - ["`dino-v1`", "They are `dino` of releases 0.3.0 to 0.6.0: DINOv2 with the refiner of `tiny-v4`.", 75.6, 84.9, 93.9]
    - ["`tiny-v4`", "They are those of release 0.2.0, without turning and small objects.", 73.0, 83.3, 91.9]
    - ["`tiny-v3`", "They are slower, but a little better behind occluders.", 73.5, 83.4, 91.3]
    - ["`tiny-fast`", "They are slower despite their name, and may report a point as visible in an unrelated scene.", 72.7, 83.2, 91.5]
    - ["`tiny-v2`", "They have no verifier and no motion layers.", 71.4, 82.0, 91.3]
    - ["`tiny-v1`", "They are those of release 0.1.0, with a working size of 256.", 62.3, 74.0, 87.1]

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

dino_pairs:
  method: as dogman; poses of 34 pairs of AliceVision's Buddha, by OpenCV's MAGSAC at 1 pixel, over ten orders of the matches
  machine: x86 CPU
  columns: [score, "`tiny`", "`dino`"]
  rows:
    - ["matches within 3 pixels on `v_dogman`, percent", 89.1, 90.4]
    - ["pose AUC@10, `corners=1024, mutual=True`", 71, 72]
    - ["pose AUC@10, the default grid", 71, 66]

overlap:
  method: >-
    PairMatcher.check_overlap with its defaults; the unrelated images are frames of 107 free videos, paired at random
    across scenes
  machine: x86 CPU
  columns: [pairs that are said to overlap, "`tiny`", "`dino`"]
  rows:
    - [200 pairs of frames from unrelated videos, 0, not measured]
    - ["5 pairs of `v_dogman`", 5, 5]
    - [34 pairs of the Buddha, 32, 31]

small_cpu:
  method: >-
    python -m retracker.train +experiment=small_cpu textures=videos/; its tracker is scored as in davis, on the original frames,
    and for the last column with tracking.verifier.enabled=true. Seeds 0 and 1 ran with '~callbacks.real_videos' and
    trainer.val_check_interval=300, and their hours are processor time
  machine: one core of an Intel Xeon at 2.0 GHz
  columns: [seed, hours on one core, AJ as the run saved it, AJ with the verifier switched on]
  rows:
    - ["0", "1.9", "68.0", "67.7"]
    - ["1", "1.9", "66.6", "65.9"]
    - ["2", "2.4", "66.7", "63.9"]

small_legs:
  method: >-
    tools/train_leg.py with the arguments in weights/small.json; each leg's network is scored as in davis, on the original frames,
    before any part is fitted, and for the last column with tracking.patches.enabled=false tracking.turning.enabled=false
  machine: two cores of an Intel Xeon at 2.0 GHz, and of an AMD EPYC for the third leg
  columns: [leg, "hours of a core, in all", "steps, in all", AJ, delta_avg, OA, AJ of the network alone]
  rows:
    - ["1", 3.5, "814", 69.9, 81.7, 88.5, 69.1]
    - ["2", 8.2, "2,013", 70.3, 82.0, 87.3, 69.8]
    - ["3", 12.8, "4,684", 72.5, 82.8, 90.7, 72.4]
    - ["4, in which the learning rate decays", 15.8, "5,697", 73.3, 83.4, 92.1, 72.6]

dino_trained:
  method: >-
    the scores of mean.safetensors, from the commands for the refiner of dino in maintaining.md, less those of dino on the same
    machine; both are scored as in davis, in four orientations, and on the development videos, as the mean of their three kinds
  machine: two cores of an AMD EPYC
  columns: [score, change from that of `dino`]
  rows:
    - ["AJ on the ten DAVIS videos, mean of four orientations", "-0.6"]
    - ["right positions in the development videos, percentage points", "-4.4"]
    - ["wrong positions in the development videos, percentage points", "-0.1"]

base_cpu:
  method: >-
    python -m retracker.train +experiment=small_cpu model=base textures=videos/ total_steps=200 finish=false; its last.ckpt is
    scored as in davis, on the original frames, with image_size=256 and 320
  machine: one core of an Intel Xeon at 2.0 GHz
  columns: ["`image_size`", AJ, delta_avg, OA]
  rows:
    - ["256", "56.0", "71.3", "80.2"]
    - ["320", "58.9", "73.3", "80.8"]

ablations:
  method: >-
    python tools/ablations.py --ckpt tiny --data-root /data --videos development/ test/ --clicks 3; the changes
    and their intervals over videos, by Student's t on the paired differences
  machine: Intel Xeon at 2.0 GHz, one thread
  columns: [variant, "DAVIS: AJ", "development: right", "development: wrong", "test: right", "test: wrong"]
  rows:
    - ["all stages", 72.6, 76.2, 7.9, 66.8, 7.6]
    - ["no re-detection", +0.0 ± 0.7, -0.3 ± 0.6, -0.1 ± 0.4, +0.2 ± 1.0, -0.2 ± 0.6]
    - ["no turning of templates", +0.1 ± 0.8, -9.8 ± 14.1, -0.1 ± 2.1, -3.6 ± 6.0, -0.8 ± 1.1]
    - ["no tracking of small objects", +0.4 ± 0.5, -21.9 ± 28.6, +7.1 ± 8.8, -3.7 ± 11.2, +1.0 ± 5.3]
    - ["no detection of slowly moving objects", +0.0 ± 0.0, +0.1 ± 0.8, +0.6 ± 1.0, +0.3 ± 0.5, +0.0 ± 0.0]
    - ["no tracking of dots", +0.0 ± 0.0, -0.4 ± 1.0, +0.2 ± 0.5, +0.0 ± 0.0, +0.0 ± 0.0]
    - ["no verifier", -0.8 ± 1.9, +0.6 ± 1.1, +2.6 ± 3.0, +5.3 ± 6.5, +7.7 ± 6.6]
    - ["no motion layers, small objects or verifier", -1.0 ± 2.4, -21.4 ± 29.0, +22.2 ± 17.8, +3.1 ± 14.0, +12.7 ± 13.2]
    - ["no patch alignment: only the network and turning", -5.1 ± 3.0, -18.0 ± 27.6, +22.3 ± 18.5, +3.3 ± 13.9, +10.8 ± 10.2]

detector:
  method: >-
    retracker.learn with its defaults on each task's project, then retracker.track on its test videos, with a look at every frame; one run for each seed;
    a task is the mean of its videos. Minutes are processor time, with the other core busy
  machine: one core of an AMD EPYC
  columns: [task, labelled frames, right, wrong, confidently wrong, minutes to learn, right / wrong with seed 1]
  rows:
    - ["a mouse in an open field, in another video", 10, 98.8, 0.0, 0.0, 3.1, "98.8 / 0.0"]
    - ["a mouse's paws in two views, in 70 other stills", 20, 92.9, 1.4, 0.1, 5.9, "91.8 / 1.6"]
    - ["horses' legs, on three other horses", 12, 85.5, 2.5, 0.4, 6.7, "82.9 / 4.1"]
    - ["two flies with legs, in the next 1,024 frames", 5, 92.9, 2.3, 1.1, 3.9, "93.0 / 2.2"]
    - ["two mice, in the next 400 frames", 10, 77.0, 11.4, 5.5, 6.4, "76.0 / 11.5"]
    - ["a mouse seen from all sides, in 99 stills of another recording", 18, 75.5, 3.3, 0.0, 4.2, "70.2 / 8.6"]
    - ["a tongue in ultrasound, in 100 other stills", 20, 76.4, 3.6, 1.1, 4.1, "78.1 / 3.9"]
    - ["players, a ball and a court's corners, in ten other stills", 10, 93.3, 4.4, 0.0, 5.9, "93.3 / 4.4"]
    - [mean, "", 86.5, 3.6, 1.0, 5.0, "85.5 / 4.5"]

detector_rendered:
  method: tools/rendered_tasks.py; one run
  machine: AMD EPYC
  columns: [rendered task, result]
  rows:
    - [a hand and a lever that move apart, "99.5 % right, none wrong"]
    - ["the same, with the camera shifted by a fifth of the frame", "99.8 % right, none wrong"]
    - [a tongue that is labelled in 6 of 20 frames, "shown in all frames in which it is out, and in no other"]
    - ["the tutorial's mouse under its shelter, in eight videos", no visible position is more than 0.44 body lengths off]

detector_speed:
  method: >-
    retracker track with the detectors of the first seed on 100 to 2,330 frames of their test videos, less the time of a run of 8 frames;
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

detector_skipping:
  method: retracker track with its defaults and the detectors of the first seed, scored like detector; one run
  machine: AMD EPYC
  columns: [task, right, wrong]
  rows:
    - [a mouse in an open field, 99.2, 0.0]
    - [horses' legs, 84.2, 3.0]
    - [two flies with legs, 92.9, 2.3]
    - [two mice, 76.4, 11.6]

deeplabcut:
  method: >-
    DeepLabCut 3.0.2 with the departures from its defaults that the model card lists, scored like detector; one run;
    minutes are processor time of the training alone
  machine: one core of an Intel Xeon at 2.0 GHz
  columns: [task, minutes to learn, DeepLabCut's right / wrong, right without a cut-off]
  rows:
    - ["a mouse's paws", "5", "54 / 2", "76"]
    - ["a mouse's paws", "15", "64 / 2", "82"]
    - [a mouse seen from all sides, "5.8", "31 / 4", "54"]
    - [a tongue in ultrasound, "6.5", "57 / 1", "69"]
    - ["a tongue in ultrasound, with the full schedule", "78", "51 / 1", "65"]

detector_elsewhere:
  method: >-
    retracker.learn of release 0.5.0 with its defaults, scored like detector, on further projects that chose no setting;
    the first row is the mean of its projects
  machine: x86 CPU
  columns: [projects, "% right / % wrong"]
  rows:
    - [the mean of eight projects, &detector_unseen "81 / 6"]
    - ["a further one: two people in a room", "91 / 2"]
    - ["a further one: small birds of all sizes outdoors, with a moving camera", "7 / 23"]

proposals:
  method: >-
    retracker.propose on the test videos of detector, whose labels stand in for corrections; retracker.learn with
    earlier=, total_steps=150, data.tracked_frames=170 and backbone_lr_scale=0.15; scored without the ten chosen frames; one run, with release 0.4.0
  machine: Intel Xeon, 2.0 GHz
  columns: [right / wrong, before, five frames at even distances, five proposed frames]
  rows:
    - [horses, 86.2 / 2.3, 88.8 / 4.6, 92.3 / 1.0]
    - [two flies, 92.3 / 2.4, 94.4 / 2.1, 96.0 / 0.8]

simulated_review:
  method: >-
    tools/simulated_review.py --learn-again, with the detectors and the test videos of detector; all frames are scored,
    the answered ones too; one run, with release 0.6.0
  machine: one core of an Intel Xeon at 2.0 GHz
  columns: [right / wrong / questions, before, 10 answers, 30 answers, and Learn again]
  rows:
    - [horses, 85.0 / 2.4 / 36, 86.9 / 2.4 / 28, 87.8 / 2.2 / 8, 90.2 / 1.1 / 37]
    - [two flies, 92.8 / 2.4 / 301, 93.0 / 2.4 / 291, 93.7 / 2.3 / 283, 93.3 / 1.5 / 270]
    - [a mouse in an open field, 99.1 / 0.0 / 29, 99.4 / 0.0 / 24, 99.6 / 0.0 / 4, 99.4 / 0.0 / 18]

# The table of README. It comes last, so that it can repeat any figure above.
headline:
  method: figures of the tables above, on videos that chose no setting
  machine: x86 CPU
  columns: [videos, score, ReTracker, with `--ckpt dino`, Lucas-Kanade]
  rows:
    - ["20 videos of TAP-Vid DAVIS, first 32 frames", AJ, *tiny_others, *dino_others, ""]
    - ["12 videos of animals, people and objects, one click for each point", "% right / % wrong", *tiny_test, *dino_test, *lk_test]
    - [only the limbs among these, "% right / % wrong", *tiny_limbs, *dino_limbs, *lk_limbs]
    - ["8 projects of other people, with a detector that release 0.5.0 learnt from their labels", "% right / % wrong", *detector_unseen, "", ""]
