"""What holds for every benchmark, on files in exactly its public structure."""

import json
import math
from dataclasses import replace

import numpy as np
import pytest
import torch
from benchmarking import composed, evaluate, open_benchmark, truth
from layouts import dynamic_replica, egopoints, pointodyssey
from layouts.kubric import write_alltracker, write_cotracker
from layouts.tapvid import write_davis, write_kinetics, write_rgb_stacking, write_robotap
from layouts.truth import rendered
from pair_layouts import FRAMES, megadepth1500, scannet1500, still
from planes import write_hpatches
from yfcc_layout import SCENES, write_yfcc

from retracker.data.datasets import synthetic


def films():
    """Two videos in which points are hidden, and leave the frame."""
    return [rendered(seed, num_frames=16, difficulty="hard") for seed in (7, 10)]


def pairs():
    return [still(17), still(5)]


def put(write, folder="", of=films):
    """Write films or pairs into a folder of the benchmarks."""
    return lambda root: write(root / folder, of())


def write_ego(root):
    """Of points that are in view in frame 0, where they are queried."""
    egopoints.write(
        root / "ego_points",
        [
            replace(film, tracks=film.tracks[:, film.visible[0]], visible=film.visible[:, film.visible[0]])
            for film in films()
        ],
    )


def write_valid(root):
    """Dynamic Replica's split that is evaluated."""
    dynamic_replica.write(root / "dynamic_replica", films())
    split = (root / "dynamic_replica/train").rename(root / "dynamic_replica/valid")
    (split / "frame_annotations_train.jgz").rename(split / "frame_annotations_valid.jgz")


def write_test(root):
    pointodyssey.write(root / "pointodyssey", films())
    (root / "pointodyssey/train").rename(root / "pointodyssey/test")


def write_turned(root):
    """A pair for each of the ways in which two images may lie, of two scenes."""
    turns = [(a, b) for a in range(4) for b in range(4)]
    write_yfcc(root, [(still(10), SCENES[2 * (n // 8)], turned) for n, turned in enumerate(turns)])


def nothing(_):
    """It is rendered."""


SOLVED = "OpenCV RANSAC, 0.5 px"
PHOTOS = "photo_homographies (photo_homographies: OpenCV RANSAC, 3 px), first few pairs"
# By the name of its yaml: how its files are written, its title, its first item, and the number of groups.
BENCHMARKS = {
    "tapvid_davis": (put(write_davis), "TAP-Vid DAVIS, first (2 of 30 videos)", "davis-0", 0),
    "tapvid_davis_strided": (
        put(write_davis, "tapvid"),
        "TAP-Vid DAVIS, strided (2 of 30 videos)",
        "davis-0",
        0,
    ),
    "tapvid_rgb_stacking": (
        put(write_rgb_stacking),
        "TAP-Vid RGB-Stacking, first (2 of 50 videos)",
        None,
        0,
    ),
    "tapvid_kinetics": (put(write_kinetics), "TAP-Vid Kinetics, first (2 of 1189 videos)", None, 0),
    "robotap": (put(write_robotap), "RoboTAP, first (2 of 265 videos)", "robot_0", 2),
    "kubric_val": (put(write_cotracker, "kubric/valid"), "CoTracker-Kubric validation", "0000", 0),
    "kubric_val, AllTracker": (
        put(write_alltracker, "kubric/validation"),
        "CoTracker-Kubric validation",
        "chunk_00/0000",
        0,
    ),
    "pointodyssey": (write_test, "PointOdyssey, 384 x 512", "scene0", 0),
    "egopoints": (write_ego, "EgoPoints, 384 x 512", "P01_00_start_15883_end_15890", 0),
    "dynamic_replica": (write_valid, "Dynamic Replica", "009850-3_obj_source", 0),
    "synthetic_val": (nothing, "synthetic_val, first few clips", "synthetic_val/easy-0", 3),
    "zoom_and_roll": (nothing, "zoom_and_roll, first frames", "zoom_in/0", 3),
    "synthetic_pose": (nothing, f"synthetic_pose (loftr: {SOLVED}), first few pairs", "easy/0", 3),
    "photo_homographies": (nothing, PHOTOS, "moderate/scikit-image/astronaut.png/0", 2),
    "megadepth1500": (
        put(megadepth1500.write, of=pairs),
        f"MegaDepth-1500 (loftr: {SOLVED}) (10 of 1500 pairs)",
        "0015_0.1_0.3/000/0-5",
        5,
    ),
    "scannet1500": (
        put(scannet1500.write, of=pairs),
        f"ScanNet-1500 (loftr: {SOLVED}) (2 of 1500 pairs)",
        "scene0707_00/0-5",
        0,
    ),
    "yfcc": (
        write_turned,
        "YFCC (superglue_yfcc: OpenCV RANSAC, 1 px) (16 of 4000 pairs)",
        "buckingham_palace/0000/0_0-0_5",
        2,
    ),
    "hpatches": (
        write_hpatches,
        "HPatches (loftr: OpenCV RANSAC, 3 px) (2 of 108 sequences)",
        "i_ajuntament/1-2",
        2,
    ),
}


@pytest.fixture(scope="module")
def root_of(tmp_path_factory):
    """The folder of a benchmark's files, written once."""
    roots = {}

    def written(name):
        if name not in roots:
            roots[name] = tmp_path_factory.mktemp("files")
            BENCHMARKS[name][0](roots[name])
        return roots[name]

    return written


def contents(item):
    return [item.video, item.tracks] if hasattr(item, "video") else list(item.images)


# What is rendered may be smaller and shorter here.
SMALL = {
    "synthetic_pose": ["benchmark.size=96"],
    "photo_homographies": ["benchmark.size=[120,90]"],
}


@pytest.mark.parametrize("name", BENCHMARKS)
def test_a_benchmark_lists_reads_and_scores_its_items(root_of, name, monkeypatch):
    _, title, first, groups = BENCHMARKS[name]
    clips = {
        key: replace(clip, num_frames=8, height=64, width=64, strict=False)
        for key, clip in synthetic.VALIDATION.items()
    }
    monkeypatch.setattr(synthetic, "VALIDATION", clips)
    monkeypatch.setattr(synthetic, "_validation_clip", synthetic._validation_clip.__wrapped__)  # no cache
    monkeypatch.setattr("retracker.benchmarks.zoom_and_roll.QUICK_FRAMES", 2)
    options = ("quick=true", *SMALL.get(name, ()))
    benchmark = open_benchmark(name.partition(",")[0], root_of(name), *options)
    assert benchmark.title == title and benchmark.name == name.partition(",")[0]
    assert first in (None, benchmark.items[0]) and len(set(benchmark.items)) == len(benchmark) > 1
    assert len(set(benchmark.groups)) == groups and len(benchmark.groups) in (0, len(benchmark))
    json.dumps(benchmark.protocol)
    last = len(benchmark) - 1
    again = open_benchmark(name.partition(",")[0], root_of(name), *options).read(last)
    assert all(map(torch.equal, contents(benchmark.read(last)), contents(again)))
    scores = evaluate(benchmark, truth, [last])
    assert all(benchmark.ranked_by in of_item for of_item in scores.values())
    found = benchmark.summarise(scores).values
    assert {c.metric.format(t) for c in benchmark.curves for t in c.thresholds} <= set(found)
    for column in (*benchmark.columns, *benchmark.headline):
        best = 1 if column.percent else 0
        if column.metric not in ("matches", "inliers") and not math.isnan(found[column.metric]):
            assert found[column.metric] == pytest.approx(best, abs=1e-3), column.heading


@pytest.mark.parametrize("name", sorted({name.partition(",")[0] for name in BENCHMARKS} - {"synthetic_val"}))
def test_without_its_files_a_benchmark_says_what_it_looked_for(name, tmp_path):
    needs = composed("~matcher", "~tracker", "~model", f"benchmark={name}").benchmark.get("needs")
    if needs is None:
        assert len(open_benchmark(name, tmp_path)) > 0
        return
    with pytest.raises(FileNotFoundError, match="has nothing of .*; expected ") as told:
        open_benchmark(name, tmp_path)
    assert needs[0] in str(told.value)


@pytest.mark.parametrize("name", ["megadepth1500", "scannet1500", "scannet1500 roma", "yfcc"])
def test_posed_pairs_are_upright_with_their_own_cameras(root_of, name):
    name, *protocol = name.split()
    benchmark = open_benchmark(name, root_of(name), *(f"protocol={preset}" for preset in protocol))
    for index in range(len(benchmark)):
        pair = benchmark.read(index)
        scene = still(10) if name == "yfcc" else pairs()[pair.name.startswith(("0022", "scene0708"))]
        frames = FRAMES[:: -1 if name == "megadepth1500" and index % 2 else 1]
        for image, intrinsics, t in zip(pair.images, pair.intrinsics, frames, strict=True):
            height, width = scene.video.shape[-2:]
            zoom = image.shape[-1] // width
            small = image[:, zoom // 2 :: zoom, zoom // 2 :: zoom].float()
            assert (small - scene.video[t]).abs().mean() < 3  # JPEG
            scale = np.array([[image.shape[-1] / width], [image.shape[-2] / height], [1]])
            np.testing.assert_allclose(intrinsics, scene.intrinsics[t].numpy() * scale, atol=2e-3)
        motion = scene.poses[frames[1]] @ torch.linalg.inv(scene.poses[frames[0]])
        np.testing.assert_allclose(pair.pose_0to1, motion, atol=1e-5)
