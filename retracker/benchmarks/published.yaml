# Published numbers that tables show beside measured ones, and nowhere else are they written.
#
# sources: where numbers were read; each row names one or more.
# benchmarks: by the name of the benchmark's yaml.
#   none: why there are no numbers, where there are none; else
#   metrics: what the values of a row stand for (~: not found); a row may have its own.
#            Values are percentages wherever the benchmark shows the metric in percent.
#   requires: what a run's protocol must say, key by key, for these numbers to be comparable with it; a list: any
#             of these
#   rows:
#     online: frame (each frame is answered at once), windows (of some frames) or offline (sees the whole video)
#     depends: true where, by the method's code, the answer for a point depends on the other points that are
#              asked for, which the rules of TAP-Vid do not allow
#     requires: as above, of one row; added to that of the benchmark
#     category: why a row is not comparable with others at all; it is shown with the row, below the others
#     licence, note: for the reader of this file
# AllTracker's rules: original frames straight to its input size.
# Where two sources disagree there are two rows. Nothing that is only remembered stands here.

sources:
  tapnet: {kind: official repository, where: "google-deepmind/tapnet, README"}
  tapnextpp: {kind: official repository, where: "google-deepmind/tapnet, tapnextpp/README"}
  taptrv3: {kind: paper, where: "TAPTRv3, main table"}
  pips2: {kind: official repository, where: "aharley/pips2, README"}
  cotracker: {kind: official repository, where: "facebookresearch/co-tracker, README"}
  cotracker_issue: {kind: issue thread, where: "facebookresearch/co-tracker, issue 134"}
  cotracker_badja: {kind: issue thread,
                    where: "facebookresearch/co-tracker, issue 46: a user's run of the released weights"}
  alltracker: {kind: official repository, where: "aharley/alltracker, README"}
  trackon: {kind: official repository, where: "gorkaydemir/track_on, README"}
  trackon_older: {kind: official repository, where: "gorkaydemir/track_on, README of an older branch"}
  trackon_page: {kind: project page, where: kuis-ai.github.io/track_on2}
  spatracker2: {kind: third-party transcription, where: "of SpatialTrackerV2, table 4"}
  transcribed: {kind: third-party transcription, where: "of the method's paper"}
  rerun: {kind: third-party transcription, where: of an independent re-run at 256 x 256}
  romav2_tables: {kind: third-party transcription, where: "of RoMa v2, tables 4, 8 and 11"}
  roma_paper: {kind: third-party transcription, where: "of RoMa's paper"}
  eloftr_tables: {kind: third-party transcription, where: "of EfficientLoFTR, tables 1 and 2"}
  aspanformer: {kind: official repository, where: ASpanFormer}
  dkm: {kind: official repository, where: "DKM, README"}
  romav2: {kind: official repository, where: "RoMa v2, README"}
  roma: {kind: official repository, where: "RoMa, README"}
  ultramatch: {kind: official repository, where: "JiajunLe/UltraMatch, README"}
  ultramatch_others: {kind: third-party transcription, where: "of other methods in JiajunLe/UltraMatch, README"}
  gluefactory: {kind: official repository, where: "glue-factory and LightGlue, READMEs"}
  xfeat: {kind: official repository, where: "XFeat, README"}
  dad: {kind: official repository, where: "dad, README"}
  gim: {kind: third-party transcription, where: "GIM, README, and MINIMA, table A5"}
  minima: {kind: third-party transcription, where: "of MINIMA, table A5"}
  superglue: {kind: official repository, where: "SuperGluePretrainedNetwork, README"}
  sgmnet: {kind: official repository, where: "SGMNet, README"}
  pdcnet: {kind: official repository, where: "PDC-Net, README"}
  featurebooster: {kind: official repository, where: "SJTU-ViSYS/FeatureBooster, notebook"}

benchmarks:
  tapvid_davis:
    metrics: [average_jaccard, average_pts_within_thresh, occlusion_accuracy]
    requires: {query_mode: first, input: 256 x 256}
    rows:
      - {method: TAP-Net, year: 2022, values: [33.0, ~, ~], online: offline, source: [tapnet], licence: Apache-2.0}
      - {method: PIPs, year: 2022, values: [42.2, 64.8, 77.7], online: windows, source: [taptrv3],
         note: windows of 8 frames}
      - {method: PIPs++, year: 2023, values: [~, 69.1, ~], online: offline, source: [taptrv3], licence: MIT}
      - {method: PIPs++, year: 2023, values: [~, 70.6, ~], online: offline, source: [pips2],
         category: points of the first frame only, licence: MIT}
      - {method: TAPIR, year: 2023, values: [58.5, 70.0, 86.5], online: offline, source: [tapnet, taptrv3],
         licence: Apache-2.0, note: 31 M parameters; the README has AJ only}
      - {method: Online TAPIR, year: 2023, values: [56.2, ~, ~], online: frame, source: [tapnet], licence: Apache-2.0}
      - {method: CoTracker, year: 2023, values: [61.8, 76.1, 88.3], online: windows, source: [taptrv3],
         licence: CC-BY-NC, note: "one query at a time with a support grid, as its paper evaluates"}
      - {method: TAPTRv2, year: 2024, values: [63.5, 75.9, 91.4], online: windows, source: [taptrv3],
         licence: IDEA non-commercial}
      - {method: LocoTrack-B, year: 2024, values: [63.0, 75.3, 87.2], online: offline, source: [taptrv3, transcribed],
         licence: Apache-2.0, note: 12 M parameters}
      - {method: Anthro-LocoTrack, year: 2025, values: [64.8, 77.3, 89.1], online: offline, source: [taptrv3]}
      - {method: BootsTAPIR, year: 2024, values: [61.4, 74.0, 88.4], online: offline, source: [taptrv3, transcribed],
         licence: Apache-2.0}
      - {method: BootsTAPIR, year: 2024, values: [62.4, ~, ~], online: offline, source: [tapnet], licence: Apache-2.0}
      - {method: Online BootsTAPIR, year: 2024, values: [59.7, ~, ~], online: frame, source: [tapnet],
         licence: Apache-2.0}
      - {method: "CoTracker3 online, Kubric only", year: 2024, values: [64.5, 76.7, 89.7], online: windows,
         source: [taptrv3], licence: CC-BY-NC, note: "windows of 16 frames, 8 apart; 25.4 M parameters"}
      - {method: "CoTracker3 online, +15k real", year: 2024, values: [63.8, 76.3, 90.2], online: windows,
         source: [taptrv3], licence: CC-BY-NC}
      - {method: "CoTracker3 online, +15k real", year: 2024, values: [~, 76.7, ~], online: windows, source: [cotracker],
         licence: CC-BY-NC}
      - {method: "CoTracker3 offline, +15k real", year: 2024, values: [64.4, 76.9, 91.2], online: offline,
         source: [spatracker2], licence: CC-BY-NC}
      - {method: DELTA, year: 2024, values: [62.7, 76.7, 88.2], online: offline, source: [transcribed],
         licence: Snap non-commercial}
      - {method: SpatialTrackerV2, year: 2025, values: [64.9, 77.5, 91.0], online: windows, source: [transcribed],
         licence: non-commercial}
      - {method: Track-On, year: 2025, values: [65.0, 78.0, 90.8], online: frame, depends: true, source: [taptrv3],
         licence: MIT}
      - {method: TAPTRv3, year: 2024, values: [63.2, 76.4, 90.6], online: frame, source: [taptrv3],
         licence: IDEA non-commercial}
      - {method: LBM, year: 2025, values: [65.1, 77.5, 89.5], online: frame, source: [transcribed],
         note: 18 M parameters}
      - {method: "TAPNext-B, synthetic only", year: 2025, values: [62.4, ~, ~], online: frame, depends: true,
         source: [transcribed], licence: Apache-2.0}
      - {method: BootsTAPNext-B, year: 2025, values: [65.2, 78.5, 91.2], online: frame, depends: true,
         source: [tapnet, transcribed], licence: Apache-2.0}
      - {method: TAPNext++, year: 2026, values: [65.6, 79.0, 92.0], online: frame, depends: true, source: [tapnextpp],
         licence: Apache-2.0}
      - {method: TAPNext++, year: 2026, values: [67.0, ~, ~], online: frame, depends: true,
         requires: {input: 512 x 512}, source: [tapnet], licence: Apache-2.0}
      - {method: "Track-On2, DINOv3", year: 2025, values: [67.0, 79.9, 92.0], online: frame, depends: true,
         source: [transcribed, trackon], licence: MIT, note: the README has delta only}
      - {method: Track-On-R, year: 2026, values: [68.1, 80.3, 92.5], online: frame, depends: true,
         source: [trackon, transcribed], licence: MIT, note: the README has delta only}
      - {method: "CoTracker3 offline, re-run", year: 2024, values: [62.6, 77.2, 88.1], online: offline, source: [rerun],
         licence: CC-BY-NC}
      - {method: "BootsTAPNext-B, re-run", year: 2025, values: [66.7, 79.6, 91.3], online: frame, depends: true,
         source: [rerun], licence: Apache-2.0}
      - {method: "CoWTracker, re-run", values: [65.3, 78.8, 92.1], online: offline, source: [rerun]}
      - {method: AllTracker, year: 2025, values: [63.3, 76.3, 90.0], online: offline, source: [alltracker, transcribed],
         category: "AllTracker's rules, 384 x 512 input", licence: MIT, note: another source has AJ 63.7}
      - {method: AllTracker, year: 2025, values: [65.9, 78.8, 90.2], online: offline, source: [alltracker],
         category: "AllTracker's rules, 448 x 768 input", licence: MIT}
      - {method: AllTracker, year: 2025, values: [67.2, 80.6, 89.7], online: offline, source: [alltracker],
         category: "AllTracker's rules, 768 x 1024 input", licence: MIT}
      - {method: CoWTracker, values: [65.5, 78.0, ~], online: offline, source: [transcribed],
         category: "AllTracker's rules, 336 x 560 input"}
  tapvid_davis_strided:
    metrics: [average_jaccard, average_pts_within_thresh, occlusion_accuracy]
    requires: {query_mode: strided, input: 256 x 256}
    rows:
      - {method: TAP-Net, year: 2022, values: [38.4, ~, ~], online: offline, source: [tapnet], licence: Apache-2.0}
      - {method: TAPIR, year: 2023, values: [61.3, 73.6, 88.8], online: offline, source: [transcribed],
         licence: Apache-2.0}
      - {method: TAPIR, year: 2023, values: [63.3, ~, ~], online: offline, source: [tapnet], licence: Apache-2.0}
      - {method: Online TAPIR, year: 2023, values: [58.3, ~, ~], online: frame, source: [tapnet], licence: Apache-2.0}
      - {method: BootsTAPIR, year: 2024, values: [66.2, 78.5, 90.7], online: offline, source: [transcribed],
         licence: Apache-2.0}
      - {method: BootsTAPIR, year: 2024, values: [67.4, ~, ~], online: offline, source: [tapnet], licence: Apache-2.0}
      - {method: Online BootsTAPIR, year: 2024, values: [61.2, ~, ~], online: frame, source: [tapnet],
         licence: Apache-2.0}
      - {method: LocoTrack-B, year: 2024, values: [67.8, 79.6, 89.9], online: offline, source: [transcribed],
         licence: Apache-2.0}
      - {method: BootsTAPNext-B, year: 2025, values: [68.9, 82.4, 91.6], online: frame, depends: true,
         source: [tapnet, transcribed], licence: Apache-2.0, note: the README has AJ only}
      - {method: TAPNext++, year: 2026, values: [71.2, ~, ~], online: frame, depends: true,
         requires: {input: 512 x 512}, source: [tapnet], licence: Apache-2.0,
         note: "two passes: forward and time-reversed"}
  tapvid_kinetics:
    metrics: [average_jaccard, average_pts_within_thresh, occlusion_accuracy]
    requires: {query_mode: first, input: 256 x 256}
    rows:
      - {method: TAP-Net, year: 2022, values: [38.5, ~, ~], online: offline, source: [tapnet], licence: Apache-2.0}
      - {method: TAPIR, year: 2023, values: [49.6, 64.2, 85.0], online: offline, source: [taptrv3, transcribed],
         licence: Apache-2.0}
      - {method: TAPIR, year: 2023, values: [50.0, ~, ~], online: offline, source: [tapnet], licence: Apache-2.0}
      - {method: Online TAPIR, year: 2023, values: [51.2, ~, ~], online: frame, source: [tapnet], licence: Apache-2.0}
      - {method: CoTracker, year: 2023, values: [49.6, 64.3, 83.3], online: windows, source: [taptrv3],
         licence: CC-BY-NC, note: "one query at a time with a support grid, as its paper evaluates"}
      - {method: TAPTRv2, year: 2024, values: [49.7, 64.2, 85.7], online: windows, source: [taptrv3],
         licence: IDEA non-commercial}
      - {method: LocoTrack-B, year: 2024, values: [52.9, 66.8, 85.3], online: offline, source: [taptrv3, transcribed],
         licence: Apache-2.0}
      - {method: Anthro-LocoTrack, year: 2025, values: [53.9, 68.4, 86.4], online: offline, source: [taptrv3]}
      - {method: BootsTAPIR, year: 2024, values: [54.6, 68.4, 86.5], online: offline, source: [taptrv3, transcribed],
         licence: Apache-2.0}
      - {method: BootsTAPIR, year: 2024, values: [55.8, ~, ~], online: offline, source: [tapnet], licence: Apache-2.0}
      - {method: Online BootsTAPIR, year: 2024, values: [55.1, ~, ~], online: frame, source: [tapnet],
         licence: Apache-2.0}
      - {method: "CoTracker3 online, Kubric only", year: 2024, values: [54.1, 66.6, 87.1], online: windows,
         source: [taptrv3], licence: CC-BY-NC}
      - {method: "CoTracker3 online, +15k real", year: 2024, values: [55.8, 68.5, 88.3], online: windows,
         source: [taptrv3], licence: CC-BY-NC}
      - {method: "CoTracker3 offline, +15k real", year: 2024, values: [~, 67.8, ~], online: offline,
         source: [spatracker2, cotracker], licence: CC-BY-NC}
      - {method: "CoTracker3, a user's re-run", year: 2024, values: [52.8, 66.2, 86.3], source: [cotracker_issue],
         licence: CC-BY-NC, note: one query at a time}
      - {method: Track-On, year: 2025, values: [53.9, 67.3, 87.8], online: frame, depends: true, source: [taptrv3],
         licence: MIT}
      - {method: TAPTRv3, year: 2024, values: [54.9, 67.5, 88.2], online: frame, source: [taptrv3],
         licence: IDEA non-commercial}
      - {method: LBM, year: 2025, values: [53.4, ~, ~], online: frame, source: [transcribed]}
      - {method: BootsTAPNext-B, year: 2025, values: [57.3, 70.6, 87.4], online: frame, depends: true,
         source: [tapnet, transcribed], licence: Apache-2.0}
      - {method: TAPNext++, year: 2026, values: [53.9, 68.4, 88.7], online: frame, depends: true, source: [tapnextpp],
         licence: Apache-2.0}
      - {method: "Track-On2, DINOv3", year: 2025, values: [55.3, 69.3, 89.6], online: frame, depends: true,
         source: [transcribed, trackon], licence: MIT}
      - {method: Track-On-R, year: 2026, values: [57.8, 71.0, ~], online: frame, depends: true,
         source: [trackon, transcribed], licence: MIT}
      - {method: AllTracker, year: 2025, values: [~, 72.3, ~], online: offline, source: [alltracker, transcribed],
         category: "AllTracker's rules, 384 x 512 input", licence: MIT,
         note: "one start frame a video, points visible there, at most 600 frames, original frames"}
  tapvid_kinetics_strided:
    metrics: [average_jaccard, average_pts_within_thresh, occlusion_accuracy]
    requires: {query_mode: strided, input: 256 x 256}
    rows:
      - {method: BootsTAPNext-B, year: 2025, values: [62.2, ~, ~], online: frame, depends: true, source: [tapnet],
         licence: Apache-2.0}
  tapvid_rgb_stacking:
    metrics: [average_jaccard, average_pts_within_thresh, occlusion_accuracy]
    requires: {query_mode: first, input: 256 x 256}
    rows:
      - {method: TAPIR, year: 2023, values: [55.5, 69.7, 88.0], online: offline, source: [taptrv3, transcribed],
         licence: Apache-2.0}
      - {method: CoTracker, year: 2023, values: [67.4, 78.9, 85.2], online: windows, source: [taptrv3],
         licence: CC-BY-NC, note: "one query at a time with a support grid, as its paper evaluates"}
      - {method: TAPTRv2, year: 2024, values: [53.4, 70.5, 81.2], online: windows, source: [taptrv3],
         licence: IDEA non-commercial}
      - {method: LocoTrack-B, year: 2024, values: [69.7, 83.2, 89.5], online: offline, source: [taptrv3, transcribed],
         licence: Apache-2.0}
      - {method: BootsTAPIR, year: 2024, values: [70.8, 83.0, 89.9], online: offline, source: [taptrv3, transcribed],
         licence: Apache-2.0}
      - {method: "CoTracker3 online, Kubric only", year: 2024, values: [71.1, 81.9, 90.3], online: windows,
         source: [taptrv3], licence: CC-BY-NC}
      - {method: "CoTracker3 online, +15k real", year: 2024, values: [71.7, 83.6, 91.1], online: windows,
         source: [taptrv3], licence: CC-BY-NC}
      - {method: "CoTracker3 offline, +15k real", year: 2024, values: [~, 85.0, ~], online: offline,
         source: [spatracker2, cotracker], licence: CC-BY-NC}
      - {method: Track-On, year: 2025, values: [71.4, 85.2, 91.7], online: frame, depends: true, source: [taptrv3],
         licence: MIT}
      - {method: TAPTRv3, year: 2024, values: [72.3, 84.1, 90.8], online: frame, source: [taptrv3],
         licence: IDEA non-commercial}
      - {method: AllTracker, year: 2025, values: [~, 90.0, ~], online: offline, source: [alltracker, transcribed],
         category: "AllTracker's rules, 384 x 512 input", licence: MIT}
      - {method: CoWTracker, values: [~, 92.8, ~], online: offline, source: [transcribed],
         category: "AllTracker's rules, 336 x 560 input"}
  tapvid_rgb_stacking_strided:
    none: no list of published numbers was found for strided queries
  robotap:
    metrics: [average_jaccard, average_pts_within_thresh, occlusion_accuracy, average_jaccard_redetection]
    requires: {query_mode: first, input: 256 x 256}
    rows:
      - {method: TAP-Net, year: 2022, values: [45.1, ~, ~, ~], online: offline, source: [tapnet], licence: Apache-2.0}
      - {method: TAPIR, year: 2023, values: [59.6, 73.4, 87.0, ~], online: offline, source: [tapnet, taptrv3],
         licence: Apache-2.0}
      - {method: Online TAPIR, year: 2023, values: [59.1, ~, ~, ~], online: frame, source: [tapnet],
         licence: Apache-2.0}
      - {method: CoTracker, year: 2023, values: [58.6, 70.6, 87.0, ~], online: windows, source: [taptrv3],
         licence: CC-BY-NC, note: "one query at a time with a support grid, as its paper evaluates"}
      - {method: TAPTRv2, year: 2024, values: [60.9, 74.6, 87.7, ~], online: windows, source: [taptrv3],
         licence: IDEA non-commercial}
      - {method: LocoTrack-B, year: 2024, values: [62.3, 76.2, 87.1, ~], online: offline,
         source: [taptrv3, transcribed], licence: Apache-2.0}
      - {method: Anthro-LocoTrack, year: 2025, values: [64.7, 79.2, 88.4, ~], online: offline, source: [taptrv3]}
      - {method: BootsTAPIR, year: 2024, values: [64.9, 80.1, 86.3, ~], online: offline, source: [taptrv3, transcribed],
         licence: Apache-2.0}
      - {method: BootsTAPIR, year: 2024, values: [69.2, ~, ~, ~], online: offline, source: [tapnet],
         licence: Apache-2.0}
      - {method: Online BootsTAPIR, year: 2024, values: [69.1, ~, ~, ~], online: frame, source: [tapnet],
         licence: Apache-2.0}
      - {method: "CoTracker3 online, Kubric only", year: 2024, values: [60.8, 73.7, 87.1, ~], online: windows,
         source: [taptrv3], licence: CC-BY-NC}
      - {method: "CoTracker3 online, +15k real", year: 2024, values: [66.4, 78.8, 90.8, ~], online: windows,
         source: [taptrv3], licence: CC-BY-NC}
      - {method: "CoTracker3 offline, +15k real", year: 2024, values: [~, 78.0, ~, ~], online: offline,
         source: [spatracker2, cotracker], licence: CC-BY-NC}
      - {method: Track-On, year: 2025, values: [63.5, 76.4, 89.4, ~], online: frame, depends: true, source: [taptrv3],
         licence: MIT}
      - {method: TAPTRv3, year: 2024, values: [64.5, 77.3, 89.7, ~], online: frame, source: [taptrv3],
         licence: IDEA non-commercial}
      - {method: BootsTAPNext-B, year: 2025, values: [64.1, 75.0, ~, ~], online: frame, depends: true,
         source: [tapnet, trackon_page], licence: Apache-2.0, note: delta is from the page}
      - {method: TAPNext++, year: 2026, values: [61.1, 75.4, 89.0, 52.6], online: frame, depends: true,
         source: [tapnextpp], licence: Apache-2.0}
      - {method: "Track-On2, DINOv3", year: 2025, values: [68.1, 80.5, ~, ~], online: frame, depends: true,
         source: [transcribed, trackon], licence: MIT}
      - {method: Track-On-R, year: 2026, values: [70.9, 82.6, ~, ~], online: frame, depends: true,
         source: [trackon, transcribed], licence: MIT}
      - {method: AllTracker, year: 2025, values: [~, 83.4, ~, ~], online: offline, source: [alltracker, transcribed],
         category: "AllTracker's rules, 384 x 512 input", licence: MIT,
         note: "one start frame a video, points visible there, splits 3 and 4, original frames"}
      - {method: CoWTracker, values: [~, 83.4, ~, ~], online: offline, source: [transcribed],
         category: "AllTracker's rules, 336 x 560 input",
         note: "one start frame a video, points visible there, splits 3 and 4, original frames"}
  dynamic_replica:
    metrics: [delta_visible]
    requires: {split: valid}
    rows:
      - {method: CoTracker3, year: 2024, values: [72.3], online: windows, source: [trackon_page], licence: CC-BY-NC,
         note: "Track-On's evaluator spreads the tracks evenly where CoTracker's draws them"}
      - {method: BootsTAPNext-B, year: 2025, values: [46.2], online: frame, depends: true, source: [trackon_page],
         licence: Apache-2.0, note: "Track-On's evaluator spreads the tracks evenly where CoTracker's draws them"}
      - {method: "Track-On2, DINOv3", year: 2025, values: [74.5], online: frame, depends: true, source: [trackon_older],
         licence: MIT, note: "Track-On's evaluator spreads the tracks evenly where CoTracker's draws them"}
      - {method: "Track-On2, DINOv2", year: 2025, values: [74.6], online: frame, depends: true, source: [trackon_older],
         licence: MIT, note: "Track-On's evaluator spreads the tracks evenly where CoTracker's draws them"}
      - {method: Track-On-R, year: 2026, values: [75.1], online: frame, depends: true, source: [trackon], licence: MIT,
         note: "Track-On's evaluator spreads the tracks evenly where CoTracker's draws them"}
  pointodyssey:
    metrics: [delta_avg, survival_16, survival_50, median_error, average_jaccard_redetection]
    requires: {split: test}
    rows:
      - {method: PIPs++, year: 2023, values: [31.3, 32.7, ~, 33.0, ~], online: windows, requires: {input: 512 x 896},
         source: [pips2], licence: MIT, note: "on release 1.0 or 1.1, by the name of its key"}
      - {method: CoTracker3, year: 2024, values: [44.5, ~, ~, ~, ~], online: windows, source: [trackon_page],
         licence: CC-BY-NC}
      - {method: BootsTAPNext-B, year: 2025, values: [9.9, ~, ~, ~, ~], online: frame, depends: true,
         source: [trackon_page], licence: Apache-2.0, note: loses its points after some 150 frames}
      - {method: "Track-On2, DINOv3", year: 2025, values: [45.1, ~, ~, ~, ~], online: frame, depends: true,
         source: [trackon_older], licence: MIT}
      - {method: "Track-On2, DINOv2", year: 2025, values: [47.4, ~, ~, ~, ~], online: frame, depends: true,
         source: [trackon_older], licence: MIT}
      - {method: Track-On-R, year: 2026, values: [53.4, ~, ~, ~, ~], online: frame, depends: true, source: [trackon],
         licence: MIT}
      - {method: TAPNext++, year: 2026, values: [51.8, ~, ~, 14.4, 23.3], online: frame, depends: true,
         source: [tapnextpp], category: "TAPNext++'s evaluator", licence: Apache-2.0,
         note: "survival 71.0, of a threshold that is not stated"}
  egopoints:
    metrics: [delta_avg]
    rows:
      - {method: CoTracker3, year: 2024, values: [54.0], online: windows, source: [transcribed], licence: CC-BY-NC}
      - {method: BootsTAPNext-B, year: 2025, values: [33.6], online: frame, depends: true,
         source: [trackon_page, transcribed], licence: Apache-2.0}
      - {method: AllTracker, year: 2025, values: [62.0], online: offline, source: [transcribed], licence: MIT}
      - {method: "Track-On2, DINOv3", year: 2025, values: [61.7], online: frame, depends: true, source: [trackon_older],
         licence: MIT}
      - {method: Track-On-R, year: 2026, values: [67.3], online: frame, depends: true, source: [trackon], licence: MIT}
  badja:
    metrics: [delta_seg, delta_3px]
    rows:
      - {method: CoTracker, year: 2023, values: [64.6, 17.6], online: windows, source: [cotracker_badja],
         licence: CC-BY-NC, note: the thread reports that these differ from the figures of the paper}
  kubric_val:
    none: "no list of published numbers was found: papers use this set to choose, not to compare"
  synthetic_val:
    none: "the clips are this project's own"
  zoom_and_roll:
    none: "the clips are this project's own"
  scenes_val:
    none: "the clips are this project's own"
  arena_val:
    none: "the clips are this project's own"
  tracks_folder:
    none: "the videos are your own"
  synthetic_pose:
    none: "the pairs are this project's own"
  photo_homographies:
    none: "the pairs are this project's own"
  megadepth1500:
    metrics: [exact_auc_5, exact_auc_10, exact_auc_20]
    rows:
      - {method: LoFTR, year: 2021, values: [52.8, 69.2, 81.2], requires: {preset: loftr, runs: 1},
         source: [romav2_tables, eloftr_tables]}
      - {method: ASpanFormer, year: 2022, values: [55.3, 71.5, 83.1], requires: {preset: loftr, runs: 1},
         source: [eloftr_tables]}
      - {method: ASpanFormer, year: 2022, values: [55.7, 71.8, 83.3], requires: {preset: loftr, runs: 1},
         source: [aspanformer], note: a run of the repository}
      - {method: "EfficientLoFTR, full", year: 2024, values: [56.4, 72.2, 83.5],
         requires: {preset: loftr, matched_image: "long side 1152 px, multiples of 32", runs: 5},
         source: [eloftr_tables]}
      - {method: "EfficientLoFTR, optimised", year: 2024, values: [55.4, 71.4, 82.9],
         requires: {preset: loftr, matched_image: "long side 1152 px, multiples of 32", runs: 5},
         source: [eloftr_tables]}
      - {method: EDM, values: [57.5, 73.2, 84.2], source: [ultramatch_others], category: protocol not stated}
      - {method: SLiM, year: 2026, values: [57.9, 72.8, 83.5], source: [ultramatch_others],
         category: protocol not stated}
      - {method: UltraMatch, year: 2026, values: [57.4, 72.5, 83.6], source: [ultramatch],
         category: protocol not stated}
      - {method: DKM v3, year: 2023, values: [60.4, 74.9, 85.1], requires: {preset: roma}, source: [roma_paper]}
      - {method: DKM v3, year: 2023, values: [60.0, 74.6, 84.9], requires: {preset: roma}, source: [dkm]}
      - {method: DKM v3, year: 2023, values: [65.5, 78.0, 86.7], source: [dkm], category: solver GC-RANSAC}
      - {method: RoMa, year: 2024, values: [62.6, 76.7, 86.3], requires: {preset: roma}, source: [roma_paper]}
      - {method: RoMa v2, year: 2026, values: [62.8, 77.0, 86.6], requires: {preset: roma}, source: [romav2_tables]}
      - {method: RoMa v2, year: 2026, values: [62.8, 76.8, 86.5], requires: {preset: roma}, source: [romav2]}
      - {method: UFM, year: 2025, values: [41.5, 57.9, 72.4], requires: {preset: roma}, source: [romav2_tables]}
      - {method: MASt3R, year: 2024, values: [42.4, 61.5, 76.9], requires: {preset: roma}, source: [romav2_tables]}
      - {method: VGGT, year: 2025, values: [33.5, 52.9, 70.0], requires: {preset: roma}, source: [romav2_tables]}
      - {method: SuperPoint + LightGlue, year: 2023, values: [49.9, 67.0, 80.1], requires: {preset: loftr, runs: 1},
         source: [gluefactory]}
      - {method: SuperPoint + LightGlue, year: 2023, values: [51.0, 68.1, 80.7], requires: {preset: gluefactory_opencv},
         source: [gluefactory]}
      - {method: SuperPoint + LightGlue, year: 2023, values: [66.8, 79.3, 87.9],
         requires: {preset: gluefactory_poselib}, source: [gluefactory],
         note: an older README runs it with a threshold of 2 px}
      - {method: ALIKED + LightGlue, year: 2023, values: [52.3, 68.8, 81.0], requires: {preset: gluefactory_opencv},
         source: [gluefactory]}
      - {method: ALIKED + LightGlue, year: 2023, values: [66.4, 79.0, 87.5], requires: {preset: gluefactory_poselib},
         source: [gluefactory]}
      - {method: XFeat, year: 2024, values: [46.4, 58.9, 69.2], requires: {preset: roma}, source: [roma]}
      - {method: "XFeat*", year: 2024, values: [51.9, 67.2, 78.9], requires: {preset: roma}, source: [roma]}
      - {method: Tiny RoMa, year: 2024, values: [56.4, 69.5, 79.5], requires: {preset: roma}, source: [roma]}
      - {method: XFeat + LighterGlue, values: [44.4, 61.0, 74.6], source: [xfeat],
         category: "XFeat's rules, 640 px, 1300 points"}
      - {method: XFeat + LighterGlue, values: [56.4, 71.0, 81.9], source: [xfeat],
         category: "XFeat's rules, 1024 px, 4096 points"}
      - {method: SuperPoint + SuperGlue, year: 2020, values: [48.7, 65.6, 79.0], requires: {preset: gluefactory_opencv},
         source: [gluefactory]}
      - {method: SuperPoint + SuperGlue, year: 2020, values: [64.8, 77.9, 87.0],
         requires: {preset: gluefactory_poselib}, source: [gluefactory]}
      - {method: "DaD keypoints, RoMa matcher", year: 2025, values: [69.4, ~, ~], source: [dad],
         category: "dad's rules, 2048 points"}
      - {method: GIM_DKM, year: 2024, values: [60.7, 75.5, 85.9], source: [gim], category: protocol not stated}
      - {method: GIM_LoFTR, year: 2024, values: [51.3, 68.5, 81.1], source: [gim], category: protocol not stated}
      - {method: MINIMA RoMa, year: 2025, values: [61.7, 76.5, 86.4], source: [minima], category: protocol not stated}
      - {method: MINIMA LoFTR, year: 2025, values: [29.9, 45.3, 59.5], source: [minima], category: protocol not stated}
      - {method: MINIMA LightGlue, year: 2025, values: [47.3, 65.0, 78.6], source: [minima],
         category: protocol not stated}
  scannet1500:
    metrics: [exact_auc_5, exact_auc_10, exact_auc_20]
    rows:
      - {method: LoFTR, year: 2021, values: [16.9, 33.6, 50.6], requires: {preset: loftr, runs: 1},
         source: [romav2_tables, eloftr_tables], note: trained on MegaDepth}
      - {method: LoFTR, year: 2021, values: [22.1, 40.8, 57.6], requires: {preset: loftr, runs: 1},
         source: [romav2_tables, eloftr_tables], category: trained on ScanNet}
      - {method: ASpanFormer, year: 2022, values: [19.6, 37.7, 54.4], requires: {preset: loftr, runs: 1},
         source: [eloftr_tables], note: trained on MegaDepth}
      - {method: ASpanFormer, year: 2022, values: [25.6, 46.0, 63.3], requires: {preset: loftr, runs: 1},
         source: [eloftr_tables], category: trained on ScanNet}
      - {method: ASpanFormer, year: 2022, values: [26.2, 46.6, 64.1], requires: {preset: loftr, runs: 1},
         source: [aspanformer], category: trained on ScanNet, note: a run of the repository}
      - {method: "EfficientLoFTR, full", year: 2024, values: [19.2, 37.0, 53.6], requires: {preset: loftr, runs: 5},
         source: [eloftr_tables], note: trained on MegaDepth}
      - {method: "EfficientLoFTR, optimised", year: 2024, values: [17.4, 34.4, 51.2],
         requires: {preset: loftr, runs: 5}, source: [eloftr_tables], note: trained on MegaDepth}
      - {method: EDM, values: [19.8, 37.5, 54.4], source: [ultramatch_others], category: protocol not stated}
      - {method: SLiM, year: 2026, values: [18.0, 34.7, 50.4], source: [ultramatch_others],
         category: protocol not stated}
      - {method: UltraMatch, year: 2026, values: [21.1, 39.8, 56.6], source: [ultramatch],
         category: protocol not stated}
      - {method: DKM v3, year: 2023, values: [29.4, 50.7, 68.3], requires: {preset: roma}, source: [roma_paper],
         category: training set not stated}
      - {method: "RoMa, outdoor", year: 2024, values: [28.9, 50.4, 68.3], requires: {preset: roma},
         source: [roma_paper], note: trained on MegaDepth}
      - {method: "RoMa, indoor", year: 2024, values: [31.8, 53.4, 70.9], requires: {preset: roma}, source: [roma_paper],
         category: trained on ScanNet}
      - {method: RoMa v2, year: 2026, values: [33.6, 56.2, 73.8], requires: {preset: roma}, source: [romav2_tables],
         category: training set not stated}
      - {method: RoMa v2, year: 2026, values: [34.0, 56.5, 73.9], requires: {preset: roma}, source: [romav2],
         category: training set not stated}
      - {method: UFM, year: 2025, values: [31.3, 54.1, 72.0], requires: {preset: roma}, source: [romav2_tables],
         category: training set not stated}
      - {method: MASt3R, year: 2024, values: [33.6, 56.8, 74.1], requires: {preset: roma}, source: [romav2_tables],
         category: training set not stated}
      - {method: VGGT, year: 2025, values: [33.9, 55.2, 73.4], requires: {preset: roma}, source: [romav2_tables],
         category: training set not stated}
      - {method: SuperPoint + LightGlue, year: 2023, values: [14.8, 30.8, 47.5], requires: {preset: loftr, runs: 1},
         source: [gluefactory], note: trained on MegaDepth}
      - {method: SuperPoint + LightGlue, year: 2023, values: [17.8, 34.0, 52.0], requires: {preset: gluefactory_opencv},
         source: [gluefactory], note: trained on MegaDepth}
      - {method: SuperPoint + LightGlue, year: 2023, values: [21.9, 39.8, 55.7],
         requires: {preset: gluefactory_poselib}, source: [gluefactory], note: trained on MegaDepth}
      - {method: ALIKED + LightGlue, year: 2023, values: [15.4, 31.2, 47.5], requires: {preset: gluefactory_opencv},
         source: [gluefactory], note: trained on MegaDepth}
      - {method: ALIKED + LightGlue, year: 2023, values: [19.6, 36.5, 52.8], requires: {preset: gluefactory_poselib},
         source: [gluefactory], note: trained on MegaDepth}
      - {method: "DaD keypoints, RoMa matcher", year: 2025, values: [28.3, ~, ~], source: [dad],
         category: "dad's rules"}
  yfcc:
    metrics: [exact_auc_5, exact_auc_10, exact_auc_20, approximate_auc_5, approximate_auc_10, approximate_auc_20]
    rows:
      - {method: SuperGlue, year: 2020, values: [39.02, 59.51, 75.72, ~, ~, ~], requires: {preset: superglue_yfcc},
         source: [superglue], note: EXIF rotations corrected}
      - {method: RootSIFT + SGMNet, year: 2021, values: [35.5, 55.2, 71.9, 63.4, 72.9, 81.8], source: [sgmnet],
         category: "SGMNet's rules"}
      - {method: PDC-Net+ (H), year: 2021, values: [~, ~, ~, 67.35, 76.56, 84.56], source: [pdcnet],
         category: "PDC-Net's rules, short side 480 px"}
  yfcc1500:
    none: "no published list of 1,500 pairs exists; numbers on all 4,000 are not comparable"
  hpatches:
    metrics: [mma_1, mma_3, mma_5]
    rows:
      - {method: LoFTR, year: 2021, metrics: [exact_auc_3px, exact_auc_5px, exact_auc_10px], values: [65.9, 75.6, 84.6],
         requires: {preset: loftr}, source: [eloftr_tables]}
      - {method: "EfficientLoFTR, full", year: 2024, metrics: [exact_auc_3px, exact_auc_5px, exact_auc_10px],
         values: [66.5, 76.4, 85.5], requires: {preset: loftr}, source: [eloftr_tables]}
      - {method: "SuperPoint + LightGlue, DLT", year: 2023,
         metrics: [linear_exact_auc_1px, linear_exact_auc_3px, linear_exact_auc_5px], values: [35.1, 67.2, 77.6],
         requires: {preset: [gluefactory_opencv, gluefactory_poselib]}, source: [gluefactory]}
      - {method: SuperPoint + LightGlue, year: 2023, metrics: [exact_auc_1px, exact_auc_3px, exact_auc_5px],
         values: [34.2, 57.9, 69.9], requires: {preset: gluefactory_opencv}, source: [gluefactory]}
      - {method: SuperPoint + LightGlue, year: 2023, metrics: [exact_auc_1px, exact_auc_3px, exact_auc_5px],
         values: [37.1, 67.4, 77.8], requires: {preset: gluefactory_poselib}, source: [gluefactory]}
      - {method: "SuperPoint + SuperGlue, DLT", year: 2020,
         metrics: [linear_exact_auc_1px, linear_exact_auc_3px, linear_exact_auc_5px], values: [32.1, 65.0, 75.7],
         requires: {preset: [gluefactory_opencv, gluefactory_poselib]}, source: [gluefactory]}
      - {method: SuperPoint + SuperGlue, year: 2020, metrics: [exact_auc_1px, exact_auc_3px, exact_auc_5px],
         values: [32.9, 55.7, 68.0], requires: {preset: gluefactory_opencv}, source: [gluefactory]}
      - {method: SuperPoint + SuperGlue, year: 2020, metrics: [exact_auc_1px, exact_auc_3px, exact_auc_5px],
         values: [37.0, 68.2, 78.7], requires: {preset: gluefactory_poselib}, source: [gluefactory]}
      - {method: ORB, values: [21.6, 40.4, 44.8], requires: {matched_image: stored size}, source: [featurebooster],
         note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: ORB + Boost-B, year: 2023, values: [22.4, 43.5, 49.4], requires: {matched_image: stored size},
         source: [featurebooster], note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: SIFT, values: [32.3, 53.4, 58.6], requires: {matched_image: stored size}, source: [featurebooster],
         note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: SIFT + Boost-F, year: 2023, values: [33.0, 57.3, 64.1], requires: {matched_image: stored size},
         source: [featurebooster], note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: SIFT + Boost-B, year: 2023, values: [31.7, 53.9, 60.0], requires: {matched_image: stored size},
         source: [featurebooster], note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: RootSIFT, values: [32.4, 54.2, 59.6], requires: {matched_image: stored size}, source: [featurebooster],
         note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: SOSNet, values: [32.7, 57.1, 63.8], requires: {matched_image: stored size}, source: [featurebooster],
         note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: SuperPoint, values: [34.3, 65.4, 73.8], requires: {matched_image: stored size},
         source: [featurebooster], note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: SuperPoint + Boost-F, year: 2023, values: [34.7, 66.9, 75.8], requires: {matched_image: stored size},
         source: [featurebooster], note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: SuperPoint + Boost-B, year: 2023, values: [34.2, 65.4, 74.1], requires: {matched_image: stored size},
         source: [featurebooster], note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: ALIKE-L, values: [43.9, 70.5, 76.6], requires: {matched_image: stored size}, source: [featurebooster],
         note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: ALIKE-L + Boost-F, year: 2023, values: [43.2, 70.5, 77.2], requires: {matched_image: stored size},
         source: [featurebooster], note: mutual nearest neighbours; 540 pairs of 108 sequences}
      - {method: ALIKE-L + Boost-B, year: 2023, values: [41.4, 67.0, 73.5], requires: {matched_image: stored size},
         source: [featurebooster], note: mutual nearest neighbours; 540 pairs of 108 sequences}
