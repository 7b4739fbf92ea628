"""What holds for every benchmark, on files in exactly its public layout."""

import json
import math
from dataclasses import replace

import numpy as np
import pytest
import torch
from benchmark_files import scene_of
from benchmarking import open_benchmark, score, settings_of

from retracker.benchmarks.gaps import GAPS, GapBenchmark
from retracker.benchmarks.report import published_rows
from retracker.benchmarks.tracking import AJ_RD
from retracker.data.datasets import synthetic

LOFTR = "loftr: OpenCV RANSAC, 0.5 px"
PHOTOS = "photo_homographies (photo_homographies: OpenCV RANSAC, 3 px), first few pairs"
YFCC = "YFCC (superglue_yfcc: OpenCV RANSAC, 1 px) (16 of 4000 pairs)"
BENCHMARKS = {  # its title, its first item, and the number of its groups
    "tapvid_davis": ("TAP-Vid DAVIS, first (2 of 30 videos)", "davis-0", 0),
    "tapvid_davis_strided": ("TAP-Vid DAVIS, strided (2 of 30 videos)", "davis-0", 0),
    "tapvid_rgb_stacking": ("TAP-Vid RGB-Stacking, first (2 of 50 videos)", None, 0),
    "tapvid_kinetics": ("TAP-Vid Kinetics, first (2 of 1189 videos)", None, 0),
    "robotap": ("RoboTAP, first (2 of 265 videos)", "robot_0", 2),
    "kubric_val": ("CoTracker-Kubric validation", "0000", 0),
    "kubric_val AllTracker": ("CoTracker-Kubric validation", "chunk_00/0000", 0),
    "pointodyssey": ("PointOdyssey, 384 x 512", "scene0", 0),
    "egopoints": ("EgoPoints, 384 x 512", "P01_00_start_15883_end_15890", 0),
    "dynamic_replica": ("Dynamic Replica", "009850-3_obj_source", 0),
    "badja": ("BADJA", "bear", 0),
    "synthetic_val": ("synthetic_val, first few clips", "synthetic_val/easy-0", 3),
    "zoom_and_roll": ("zoom_and_roll, first frames", "zoom_in/0", 3),
    "synthetic_pose": (f"synthetic_pose ({LOFTR}), first few pairs", "easy/0", 3),
    "photo_homographies": (PHOTOS, "moderate/scikit-image/astronaut.png/0", 2),
    "megadepth1500": (f"MegaDepth-1500 ({LOFTR}) (10 of 1500 pairs)", "0015_0.1_0.3/000/0-5", 5),
    "scannet1500": (f"ScanNet-1500 ({LOFTR}) (2 of 1500 pairs)", "scene0707_00/0-5", 0),
    "yfcc": (YFCC, "buckingham_palace/0000/0_0-0_5", 2),
    "hpatches": ("HPatches (loftr: OpenCV RANSAC, 3 px) (2 of 108 sequences)", "i_ajuntament/1-2", 2),
}
SMALL = {"synthetic_pose": ["benchmark.size=96"], "photo_homographies": ["benchmark.size=[120,90]"]}


@pytest.fixture(autouse=True)
def small_renderings(monkeypatch):
    small = {"num_frames": 8, "height": 64, "width": 64, "strict": False}
    render = synthetic.render_one
    monkeypatch.setattr(synthetic, "render_one", lambda seed, clip: render(seed, replace(clip, **small)))
    monkeypatch.setattr(synthetic, "_validation_clip", synthetic._validation_clip.__wrapped__)  # no cache
    for name, value in {"QUICK_FRAMES": 2, "SIZE": (96, 128), "PHOTO": 160}.items():
        monkeypatch.setattr(f"retracker.benchmarks.zoom_and_roll.{name}", value)


@pytest.mark.parametrize("layout", BENCHMARKS)
def test_a_benchmark_lists_reads_and_scores_its_items(root_of, layout, tmp_path):
    name, (title, first, groups) = layout.split()[0], BENCHMARKS[layout]
    options = ("quick=true", *SMALL.get(name, ()))
    benchmark, again = (open_benchmark(name, root_of(layout), *options) for _ in range(2))
    assert benchmark.title == title and benchmark.name == name and json.dumps(benchmark.protocol)
    assert first in (None, benchmark.items[0]) and len(set(benchmark.items)) == len(benchmark) > 1
    assert len(set(benchmark.groups)) == groups and len(benchmark.groups) in (0, len(benchmark))
    assert benchmark.is_subset or not published_rows(benchmark)  # these files hold only a few items
    items = [each.read(len(each) - 1) for each in (benchmark, again)]
    assert all(
        map(torch.equal, *(x.tensors() if hasattr(x, "video") else x.images for x in items), strict=True)
    )
    benchmark.read = lambda _: items[0]
    scores = score(benchmark)
    found = benchmark.summarise([scores])
    assert benchmark.ranked_by in scores and set(benchmark.headline) <= set(benchmark.columns)
    assert (AJ_RD in benchmark.columns) == (benchmark.kind == "tracker")
    assert {curve.metric.format(t) for curve in benchmark.curves for t in curve.thresholds} <= set(found)
    for column in benchmark.columns:
        if column.metric not in ("matches", "inliers") and not math.isnan(found[column.metric]):
            assert found[column.metric] == pytest.approx(1 if column.percent else 0, abs=1e-3), column.heading
    if needs := settings_of(name, *options).get("needs"):
        with pytest.raises(FileNotFoundError, match="has nothing of .*; expected ") as told:
            open_benchmark(name, tmp_path, *options)
        assert needs[0] in str(told.value)


@pytest.mark.parametrize(
    "name", ["tapvid_davis_strided", "kubric_val", "pointodyssey", "egopoints", "dynamic_replica", "badja"]
)
def test_the_truth_is_never_wrong_after_a_gap(root_of, name, monkeypatch):
    for constant, value in {"NUM_FIRST": 1, "NUM_LAST": 1, "LAST": slice(-1, None)}.items():  # short files
        monkeypatch.setattr(f"retracker.benchmarks.gaps.{constant}", value)
    source = open_benchmark(name, root_of(name))
    for gap in GAPS:
        scores = score(GapBenchmark(source, gap))
        assert (scores.get("right", 1), scores["wrong"], scores["occlusion_accuracy"]) == (1, 0, 1), gap


@pytest.mark.parametrize("words", ["megadepth1500", "scannet1500", "scannet1500 protocol=roma", "yfcc"])
def test_posed_pairs_are_upright_with_their_own_cameras(root_of, words):
    name, *overrides = words.split()
    benchmark = open_benchmark(name, root_of(name), *overrides)
    for index in range(len(benchmark)):
        pair, (scene, frames) = benchmark.read(index), scene_of(benchmark, index)
        for image, intrinsics, t in zip(pair.images, pair.intrinsics, frames, strict=True):
            height, width = scene.video.shape[-2:]
            zoom = image.shape[-1] // width
            small = image[:, zoom // 2 :: zoom, zoom // 2 :: zoom].float()
            assert (small - scene.video[t]).abs().mean() < 3  # JPEG
            scale = np.array([[image.shape[-1] / width], [image.shape[-2] / height], [1]])
            np.testing.assert_allclose(intrinsics, scene.intrinsics[t].numpy() * scale, atol=2e-3)
        motion = scene.poses[frames[1]] @ torch.linalg.inv(scene.poses[frames[0]])
        np.testing.assert_allclose(pair.pose_0to1, motion, atol=1e-5)
