# The measured figures of the manual. After a change, run: python tools/result_tables.py
#
# Each entry is one table. A page shows it between the lines <!-- results: NAME --> and <!-- end of results -->.
# Cells are copied as they are written; "" is an empty one. A figure that two tables show is written once,
# as &name, and repeated as *name.

davis:
  method: >-
    python -m retracker.eval benchmark=tapvid_davis benchmark.max_frames=32, on the ten videos that README names;
    benchmark.resolution=native but for 256 x 256, and benchmark.four_orientations=true for the means
  machine: x86 CPU
  columns: &davis_columns [tracker, input, AJ, delta_avg, OA]
  rows:
    - &davis_tiny ["`tiny`", "original frames, 854 x 480", 72.7, 83.1, 90.1]
    - ["`tiny`", mean of four orientations, &tiny_aj 72.6, 82.3, 90.1]
    - &davis_tiny_256 ["`tiny`", "256 x 256, the standard protocol", 67.4, 78.2, 89.0]
    - ["`dino`", original frames, 75.6, 84.9, 93.9]
    - ["`dino`", mean of four orientations, &dino_aj 73.9, 83.5, 93.0]
    - &davis_lk [Lucas-Kanade, original frames, 57.6, 70.0, 76.9]
    - &davis_lk_256 [Lucas-Kanade, 256 x 256, 46.0, 58.6, 80.5]

davis_headline:
  method: rows of davis
  machine: x86 CPU
  columns: *davis_columns
  rows: [*davis_tiny, *davis_tiny_256, *davis_lk, *davis_lk_256]

davis_others:
  method: as davis, on the first 32 frames of the other 20 videos of TAP-Vid DAVIS; release 0.3.0
  machine: x86 CPU
  columns: [tracker, AJ on the other 20 videos]
  rows:
    - ["`tiny`", &tiny_others 68.2]
    - ["`dino`", &dino_others 68.9]

models:
  method: >-
    AJ from davis and davis_others; frame rates from python tools/benchmark.py --ckpt NAME --table,
    for 100 points in 640 x 480 pixels, frame by frame
  machine: two shared cores of an AMD EPYC (Zen 3); on a quiet machine of that kind, tiny has 16 to 17 frames/s
  columns: [model, network, weights, "AJ, ten DAVIS videos", "AJ, the other 20", frames/s]
  rows:
    - ["`tiny`", "a CNN derived from XFeat, 2.7 M parameters", included; the default, *tiny_aj, *tiny_others, 10.0]
    - ["`dino`", an earlier `tiny` plus frozen DINOv2-S, "included, except DINOv2 itself", *dino_aj, *dino_others, 2.2]
    - ["`small`", DINOv2-S and ResNet-18, "none: [train them](docs/training.md)", "", "", ""]
    - ["`base`", DINOv2-L and ResNet-50, none, "", "", ""]

eight:
  method: >-
    python -m retracker.eval benchmark=tracks_folder on the eight videos of the model card, one click;
    benchmark.keyframe_every=50 for the last column
  machine: x86 CPU
  columns: [right / wrong, Lucas-Kanade, "`tiny`", "`dino`", "`tiny`, a keyframe every 50 frames"]
  rows:
    - [animals, &lk_animals 35 / 24, &tiny_animals 84.7 / 3.6, 71.6 / 5.2, &keyed_animals 99.5 / 0.3]
    - [look-alikes, &lk_alike 48 / 29, &tiny_alike 84.0 / 8.0, 82.5 / 6.5, &keyed_alike 96.8 / 0.8]
    - [small and fast, &lk_fast 3 / 75, &tiny_fast 59.6 / 6.4, 58.4 / 4.9, &keyed_fast 79.2 / 5.9]
    - [wrong with a confidence above 0.9, "", 0.0, 0.0, 0.0]
    - [corrections for 100 positions, 5.8, 1.5, 2.1, ""]

further:
  method: >-
    python -m retracker.eval benchmark=tracks_folder on the twelve further videos of the model card, one click;
    a kind is the mean of its videos, and all the mean of the kinds. The last three columns are those of eight
  machine: x86 CPU
  columns: [right / wrong, "12 videos: `tiny`", "12 videos: Lucas-Kanade", "8 videos: `tiny`", "8 videos: Lucas-Kanade", "8 videos: `tiny` with keyframes"]
  rows:
    - [animals, 78.5 / 0.0, 42.4 / 8.7, *tiny_animals, *lk_animals, *keyed_animals]
    - [limbs, 31.6 / 12.8, 22.1 / 50.0, "", "", ""]
    - [long videos, 59.6 / 14.5, 17.6 / 52.5, "", "", ""]
    - [look-alikes, 71.2 / 17.9, 42.7 / 17.3, *tiny_alike, *lk_alike, *keyed_alike]
    - [small and fast, 92.5 / 2.5, 50.0 / 42.5, *tiny_fast, *lk_fast, *keyed_fast]
    - [tissue and materials, 100.0 / 0.0, 100.0 / 0.0, "", "", ""]
    - [all, 72.2 / 8.0, 45.8 / 28.5, "", "", ""]

eight_clicks:
  method: as eight, with benchmark.clicks=4
  machine: x86 CPU
  columns: [right / wrong, animals, look-alikes, small and fast, mean]
  rows:
    - ["`tiny`", 83.3 / 2.6, 84.1 / 9.0, 69.1 / 4.5, 78.9 / 5.4]
    - ["`dino`", 71.7 / 7.6, 82.4 / 7.7, 65.8 / 5.3, 73.3 / 6.9]

eight_checked:
  method: tiny on the eight videos, without and with retracker.check; positions that are visible with a confidence of 0.6 or more
  machine: x86 CPU
  columns: [right / wrong labels, animals, look-alikes, small and fast]
  rows:
    - [unchecked, 81.9 / 0.8, 78.3 / 6.8, 41.9 / 1.2]
    - [checked, 74.4 / 0.0, 70.1 / 0.0, 32.1 / 0.0]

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
  columns: [weights, AJ, delta_avg, OA]
  rows:
    - ["`tiny-v4`", 73.0, 83.3, 91.9]
    - ["`tiny-v3`", 73.5, 83.4, 91.3]
    - ["`tiny-fast`", 72.7, 83.2, 91.5]
    - ["`tiny-v2`", 71.4, 82.0, 91.3]
    - ["`tiny-v1`", 62.3, 74.0, 87.1]

dogman:
  method: >-
    the five pairs of HPatches' v_dogman at their stored size; retracker.match with its defaults, the others as in
    configs/matcher/; homographies by retracker.verify
  machine: x86 CPU
  columns: [method, share of matches within 3 pixels, pairs with a mean corner error below 5 pixels]
  rows:
    - ["`tiny`", 0.89, 4]
    - ["`tiny`, `rectify=False`", 0.67, 3]
    - ["`tiny-v3`", 0.87, 4]
    - ["`tiny-v3`, `rectify=False`", 0.66, 3]
    - [ALIKED + LightGlue, 0.81, 3]
    - [SIFT, 0.64, 3]
    - [XFeat, 0.57, 4]

dino_pairs:
  method: as dogman; poses of 34 pairs of AliceVision's Buddha, by OpenCV's MAGSAC at 1 pixel, over ten orders of the matches
  machine: x86 CPU
  columns: [score, "`tiny`", "`dino`"]
  rows:
    - ["matches within 3 pixels on `v_dogman`, percent", 89.1, 90.4]
    - ["pose AUC@10, `corners=1024, mutual=True`", 71, 65]
    - ["pose AUC@10, the default grid", 71, 70]

thrown_ball:
  method: the clip of tests/commands/test_rendered_throw.py, clicked once and tracked with tiny-v4
  machine: x86 CPU
  columns: [filmed at, smoothing, mean of `ay`, largest error in one frame]
  rows:
    - [30 fps, 3 (the default), -9.82 m/s², 1.8 %]
    - [30 fps, 7, -9.82 m/s², 0.2 %]
    - [120 fps, 9 (the default), -9.83 m/s², 2.3 %]
    - [120 fps, 15, -9.82 m/s², 0.6 %]

memory_modes:
  method: python tools/memory_modes.py --frames 8 24 --size 128 --steps 2
  machine: one CPU core
  columns: [setting, "8 frames: peak memory", time per step, "24 frames: peak memory", time per step]
  rows:
    - [no checkpointing, 214 MiB, 0.80 s, 605 MiB, 2.31 s]
    - ["`recompute.follow=1`", 122 MiB, 1.27 s, 280 MiB, 3.22 s]
    - ["`recompute.follow=4`", 159 MiB, 1.30 s, 276 MiB, 3.81 s]
    - ["`recompute.encode=4 recompute.follow=4`", 128 MiB, 1.34 s, 185 MiB, 4.70 s]

small_cpu:
  method: >-
    python -m retracker.train +experiment=small_cpu textures=videos/; its tracker is scored as in davis, on the original frames,
    and for the last two columns with tracking.verifier.enabled=true and false
  machine: one core of an Intel Xeon at 2.0 GHz
  columns: [steps, hours of one core, AJ on DAVIS, with the verifier, without it]
  rows:
    - ["600, with `seed=2`", "2.4", "66.7", "63.9", "66.7"]
    - ["600, with `'~selection'`", "1.7", "67.7", "67.7", "68.0"]
    - ["the same, then a second run of 300 from its checkpoint", "", "67.6", "67.6", ""]

ablations_davis:
  method: python tools/ablations.py --ckpt tiny --data-root /data
  machine: Intel Xeon at 2.0 GHz, one thread
  columns: [DAVIS, AJ, change, ± videos, OA, change, ± videos]
  rows:
    - ["all stages on", "72.6", "", "", "90.0", "", ""]
    - ["no re-detection", "72.6", "+0.0", "0.7", "89.6", "-0.5", "0.9"]
    - ["no turning", "72.7", "+0.1", "0.8", "90.3", "+0.3", "1.6"]
    - ["no spots (nor lookout)", "73.0", "+0.4", "0.5", "89.8", "-0.2", "0.9"]
    - ["no lookout", "72.6", "+0.0", "0.0", "90.0", "+0.0", "0.0"]
    - ["no dots", "72.6", "+0.0", "0.0", "90.0", "+0.0", "0.0"]
    - ["no verifier", "71.8", "-0.8", "1.9", "92.8", "+2.8", "3.5"]
    - ["no motion layers (nor spots, verifier)", "71.6", "-1.0", "2.4", "93.1", "+3.0", "3.4"]
    - ["no patches (only network and turning)", "67.5", "-5.1", "3.0", "91.8", "+1.7", "2.7"]

ablations_eight:
  method: python tools/ablations.py --ckpt tiny --videos eight/ --clicks 3
  machine: Intel Xeon at 2.0 GHz, one thread
  columns: [the eight videos, right, change, ± clicks, ± videos, wrong, change, ± clicks, ± videos]
  rows:
    - ["all stages on", "76.2", "", "", "", "7.9", "", "", ""]
    - ["no re-detection", "75.9", "-0.3", "0.7", "0.6", "7.8", "-0.1", "0.5", "0.4"]
    - ["no turning", "66.4", "-9.8", "8.6", "14.1", "7.8", "-0.1", "2.8", "2.1"]
    - ["no spots (nor lookout)", "54.3", "-21.9", "15.7", "28.6", "15.0", "+7.1", "13.4", "8.8"]
    - ["no lookout", "76.2", "+0.1", "1.2", "0.8", "8.5", "+0.6", "2.5", "1.0"]
    - ["no dots", "75.8", "-0.4", "0.4", "1.0", "8.1", "+0.2", "0.4", "0.5"]
    - ["no verifier", "76.8", "+0.6", "0.7", "1.1", "10.5", "+2.6", "6.5", "3.0"]
    - ["no motion layers (nor spots, verifier)", "54.8", "-21.4", "15.4", "29.0", "30.1", "+22.2", "40.7", "17.8"]
    - ["no patches (only network and turning)", "58.1", "-18.0", "21.1", "27.6", "30.2", "+22.3", "43.6", "18.5"]

ablations_further:
  method: python tools/ablations.py --ckpt tiny --videos twelve/ --clicks 3
  machine: Intel Xeon at 2.0 GHz, one thread
  columns: [the twelve further videos, right, change, ± clicks, ± videos, wrong, change, ± clicks, ± videos]
  rows:
    - ["all stages on", "66.8", "", "", "", "7.6", "", "", ""]
    - ["no re-detection", "67.0", "+0.2", "2.0", "1.0", "7.4", "-0.2", "1.1", "0.6"]
    - ["no turning", "63.2", "-3.6", "1.8", "6.0", "6.8", "-0.8", "0.6", "1.1"]
    - ["no spots (nor lookout)", "63.1", "-3.7", "12.4", "11.2", "8.6", "+1.0", "4.0", "5.3"]
    - ["no lookout", "67.1", "+0.3", "1.1", "0.5", "7.6", "+0.0", "0.0", "0.0"]
    - ["no dots", "66.8", "+0.0", "0.0", "0.0", "7.6", "+0.0", "0.0", "0.0"]
    - ["no verifier", "72.1", "+5.3", "3.5", "6.5", "15.3", "+7.7", "4.3", "6.6"]
    - ["no motion layers (nor spots, verifier)", "69.9", "+3.1", "12.0", "14.0", "20.3", "+12.7", "14.3", "13.2"]
    - ["no patches (only network and turning)", "70.1", "+3.3", "11.9", "13.9", "18.4", "+10.8", "10.3", "10.2"]

detector:
  method: >-
    retracker.learn with its defaults on each task's project, then retracker.track with the detector on its test videos; one run;
    a task is the mean of its videos. Minutes are processor time, with the other core busy
  machine: one shared core of an Intel Xeon, 2.0 GHz
  columns: [task, labelled frames, right, wrong, sure and wrong, minutes to learn]
  rows:
    - ["a mouse in an open field, in another video", 10, 98.5, 0.0, 0.0, 3.4]
    - ["a mouse's paws in two views, in 70 other stills", 20, 89.9, 1.8, 0.2, 5.6]
    - ["horses' legs, on three other horses", 12, 86.7, 1.6, 0.4, 6.1]
    - ["two flies with legs, in the next 1,024 frames", 5, 93.1, 2.4, 1.1, 4.6]
    - [mean, "", 92.0, 1.4, 0.4, 4.9]

proposals:
  method: >-
    retracker.propose on the test videos of detector, whose labels stand in for corrections; retracker.learn with
    earlier=, total_steps=150, data.tracked_frames=170 and backbone_lr_scale=0.15; scored without the ten chosen frames; one run
  machine: Intel Xeon, 2.0 GHz
  columns: [right / wrong, before, five frames at even distances, five proposed frames]
  rows:
    - [horses, 86.2 / 2.3, 88.8 / 4.6, 92.3 / 1.0]
    - [two flies, 92.3 / 2.4, 94.4 / 2.1, 96.0 / 0.8]
