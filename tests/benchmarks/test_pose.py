"""Relative pose: its solvers, and what the presets make of the same matches."""

import importlib.util
import math
import pickle
from contextlib import suppress

import cv2
import numpy as np
import pytest
import torch
from benchmarking import (
    CAMERAS,
    MOTION,
    SIZES,
    configured,
    matched,
    no_match,
    open_benchmark,
    posed_pair,
    seen,
)
from hydra.utils import instantiate
from pair_layouts import FRAMES, megadepth1500, scannet1500, still, true_places
from yfcc_layout import LIST, SCENES, write_yfcc

from retracker.benchmarks.pose import PoseBenchmark
from retracker.benchmarks.solvers import FOCALS, NoSolutionError, OpenCV, PoseLib
from retracker.geometry.coords import rescale
from retracker.metrics.pose import (
    approximate_pose_auc,
    normalised,
    pose_auc,
    rotation_error,
    translation_error,
)

HAS_POSELIB = importlib.util.find_spec("poselib") is not None
PRESETS = ["loftr", "roma", "superglue_yfcc", "gluefactory_opencv"] + ["gluefactory_poselib"] * HAS_POSELIB


def opencv(**changed):
    return OpenCV(**{"method": "RANSAC", "focal": "mean_focal", "confidence": 0.99999} | changed)


SOLVERS = [opencv(), opencv(focal="first_x_second_y"), *([PoseLib(options={})] if HAS_POSELIB else [])]


def error_of(pose):
    return max(
        rotation_error(pose.rotation, MOTION[:3, :3]), translation_error(pose.translation, MOTION[:3, 3])
    )


@pytest.mark.parametrize("solver", SOLVERS, ids=str)
def test_a_solver_finds_the_pose_and_tells_wrong_matches_apart(solver):
    found = solver(*seen(), CAMERAS, 0.5)
    assert error_of(found) < 1e-4 and found.inliers.all()
    points = seen(noise_px=0.2, wrong=0.4)
    wrong = np.linalg.norm(points[1] - seen()[1], axis=1) > 20
    found = solver(*points, CAMERAS, 1.0)
    assert error_of(found) < 2
    assert found.inliers[~wrong].mean() > 0.6 and found.inliers[wrong].mean() < 0.2
    for count in (0, 4):
        with pytest.raises(NoSolutionError):
            solver(*seen(count), CAMERAS, 0.5)


def test_a_threshold_is_divided_as_in_the_official_codes():
    """fx0 500, fy0 520, fx1 610, fy1 600: SuperGlue's typo takes fx0 and fy1 twice each."""
    assert FOCALS["first_x_second_y"](*CAMERAS) == pytest.approx(550)
    assert FOCALS["mean_focal"](*CAMERAS) == pytest.approx(557.5)


def official_pose(xy0, xy1, threshold):
    """estimate_pose of SuperGlue, LoFTR and RoMa, behind normalisation: number of inliers, R and t."""
    found, mask = cv2.findEssentialMat(
        xy0, xy1, np.eye(3), threshold=threshold, prob=0.99999, method=cv2.RANSAC
    )
    best = (0, None, None)
    for essential in np.split(found, len(found) // 3):
        count, rotation, translation, _ = cv2.recoverPose(essential, xy0, xy1, np.eye(3), mask=mask)
        best = (count, rotation, translation[:, 0]) if count > best[0] else best
    return best


@pytest.mark.parametrize("far", [1.0, 8.0])
@pytest.mark.parametrize("count", [5, 6, 40, 300])
def test_poses_are_those_of_the_official_steps_bit_for_bit(count, far):
    points = seen(count, seed=count, noise_px=0.3, wrong=0.2 if count > 6 else 0.0, far=far)
    xy0, xy1 = (normalised(xy, camera) for xy, camera in zip(points, CAMERAS, strict=True))
    inliers, rotation, translation = official_pose(xy0, xy1, 0.5 / 550)
    cv2.setRNGSeed(count)  # which changes nothing
    try:
        found = opencv(focal="first_x_second_y")(*points, CAMERAS, 0.5)
    except NoSolutionError:
        assert inliers == 0
        return
    assert np.array_equal(found.rotation, rotation) and np.array_equal(found.translation, translation)


@pytest.mark.parametrize("points", [[[100.0, 120.0]] * 20, [[0.0, 0.0]] * 20, [[k, k] for k in range(20)]])
def test_degenerate_points_are_a_failure_or_some_pose_but_no_crash(points):
    for solver in (opencv(), opencv(method="USAC_MAGSAC")):
        with suppress(NoSolutionError):
            solver(np.array(points, np.float64), np.array(points, np.float64) + 3, CAMERAS, 0.5)


class Pairs(PoseBenchmark):
    """One pair."""

    items = ["a/0"]

    def __init__(self, protocol, place="outdoor"):
        self.place = place
        super().__init__("pairs", "Pairs", protocol)

    def read(self, index):
        return posed_pair(self.items[index])


def preset(name, place="outdoor", **changed):
    """That pair under configs/protocol/<name>.yaml."""
    cfg = configured("~matcher", "~tracker", "~model", f"protocol={name}")
    cfg.protocol.pose.update(changed)
    return Pairs(instantiate(cfg.protocol.pose, _convert_="all"), place)


def scored(benchmark, points):
    """The scores of points in px of the stored images, which a matcher sees resized."""

    def match(*images):
        shown = [tuple(image.shape[1:]) for image in images]
        return matched(
            *(rescale(torch.from_numpy(xy), *ends) for xy, *ends in zip(points, SIZES, shown, strict=True))
        )

    item = benchmark.read(0)
    return benchmark.score(item, benchmark.run_method(match, item))


@pytest.mark.parametrize("place", ["outdoor", "indoor"])
@pytest.mark.parametrize("name", PRESETS)
def test_exact_matches_score_100_under_every_preset(name, place):
    benchmark = preset(name, place)
    scores = scored(benchmark, seen())
    found = benchmark.summarise({"a/0": scores}).values
    assert min(found[column.metric] for column in benchmark.headline) > 0.9999
    assert found["epipolar_precision"] == found["solved"] == found["share_below_1"] == 1
    noisy = seen(60, noise_px=0.3, wrong=0.1)
    assert scored(benchmark, noisy) == scored(benchmark, noisy)


@pytest.mark.parametrize(("name", "expected"), [("loftr", math.inf), ("roma", 90.0)])
def test_a_failure_counts_as_the_protocol_says(name, expected):
    benchmark = preset(name)
    scores = scored(benchmark, seen(4))
    assert scores["pose_error"] == scores["rotation_error"] == expected
    assert scores["closeness"] == -min(expected, 180) and scores["solved"] == scores["inliers"] == 0
    found = benchmark.summarise({"a/0": scores, "a/1": scored(benchmark, seen())}).values
    assert found["exact_auc_5"] == pytest.approx(0.5, abs=0.01) and found["solved"] == 0.5
    item = benchmark.read(0)
    nothing = benchmark.score(item, benchmark.run_method(no_match, item))
    assert nothing["pose_error"] == expected and nothing["matches"] == nothing["epipolar_precision"] == 0


def test_errors_of_all_runs_are_pooled_and_the_best_threshold_is_reported():
    benchmark = preset("roma")
    scores = scored(benchmark, seen(60, noise_px=0.3, wrong=0.1))
    errors = [scores[f"pose_error_0.5px_run{run}"] for run in range(1, 6)]
    assert len(set(errors)) > 1 and scores["pose_error"] == sorted(errors)[2]
    found = benchmark.summarise({"a/0": scores}).values
    assert [found[f"exact_auc_{degrees}"] for degrees in (5, 10, 20)] == pose_auc(errors)
    assert [found[f"approximate_auc_{degrees}"] for degrees in (5, 10, 20)] == approximate_pose_auc(errors)
    benchmark = preset("gluefactory_opencv", thresholds_px=[100.0, 0.5, 2.0])
    scores = scored(benchmark, seen(60, noise_px=0.3, wrong=0.3))
    areas = {px: sum(pose_auc([scores[f"pose_error_{px:g}px_run1"]])) for px in (100.0, 0.5, 2.0)}
    assert benchmark.summarise({"a/0": scores}).values["threshold_px"] == max(areas, key=areas.get) != 100
    assert "best of 100, 0.5, 2 px" in benchmark.title


def test_matches_are_sampled_once_and_shuffled_for_each_run():
    first, *others = preset("roma", samples=50).rules.selections(400)
    assert len(first) == 50 and len(set(first.tolist())) == 50 and first.max() > 50
    assert all(sorted(other) == sorted(first) and not np.array_equal(other, first) for other in others)
    assert [chosen.tolist() for chosen in preset("loftr").rules.selections(4)] == [[0, 1, 2, 3]]


@pytest.mark.parametrize(
    ("wrong", "said"),
    [
        ({"thresholds_px": []}, "expected positive thresholds_px"),
        ({"runs": 0}, "at least one run"),
        ({"runs": 2}, "would all be the same"),
        ({"distance": "algebraic"}, "distance squared or mean"),
        ({"failure_deg": 10.0}, "failure_deg of at least 90"),
        ({"pixels": "raster"}, "pixels exact or official"),
    ],
)
def test_a_protocol_without_sense_is_refused(wrong, said):
    with pytest.raises(Exception, match=said):
        preset("loftr", **wrong)
    with pytest.raises(ValueError, match="expected method RANSAC or USAC_MAGSAC, focal"):
        opencv(confidence=1.0)


# ``pixels=official``: the steps of each official code, as read in their repositories, on the same matches.

TURNS = [(0, 0), (0, 0), (1, 0), (2, 3), (3, 2), (1, 1)]


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    root = tmp_path_factory.mktemp("all")
    megadepth1500.write(root, [still(17), still(5)])
    scannet1500.write(root, [still(17), still(5)])
    write_yfcc(root, [(still(10), SCENES[0], turns) for turns in TURNS])
    return root


def resized(xy, old, new):
    """Points of an image of one height and width, at another."""
    return xy * (np.array(new[::-1]) / np.array(old[::-1]))


def noisy_matches(benchmark, index):
    """An item, and matches in px of its images: noisy, a quarter of them wrong."""
    item, random = benchmark.read(index), np.random.default_rng(index)
    scene = still(
        10 if benchmark.name == "yfcc" else 5 if item.name.startswith(("0022", "scene0708")) else 17
    )
    frames = FRAMES[:: -1 if benchmark.name == "megadepth1500" and index % 2 else 1]
    small = tuple(scene.video.shape[-2:])
    xy0 = random.uniform(2, np.array(small[::-1]) - 2, (250, 2))
    xy1, visible = true_places(scene, torch.from_numpy(xy0), *frames)
    xy0, xy1 = xy0[visible], xy1.double().numpy()[visible]
    xy1 += random.normal(0, 0.03, xy1.shape)
    wrong = random.random(len(xy1)) < 0.25
    xy1[wrong] = random.uniform([0, 0], small[::-1], (wrong.sum(), 2))
    return item, [resized(xy, small, size) for xy, size in zip((xy0, xy1), item.sizes, strict=True)]


def loftr_megadepth(root, item, points):
    """The dataset resizes to 840 px, 8 by 8, and says by how much; matches times that, and K as it is."""
    scene, pair, _ = item.name.split("/")
    info = pickle.loads((root / f"megadepth_test_1500/{scene}.npz").read_bytes())
    views = [views for views, *_ in info["pair_infos"] if 0 not in views][int(pair)]  # view 0 has no files
    scaled = []
    for xy, size in zip(points, np.array(item.sizes), strict=True):
        shown = np.array([int(round(side * (840 / max(size))) // 8 * 8) for side in size])
        scaled.append((resized(xy, size, shown) - 0.5) * (size / shown)[::-1])
    pose0, pose1 = (info["poses"][view] for view in views)
    return scaled, [info["intrinsics"][view] for view in views], pose1 @ np.linalg.inv(pose0)


def loftr_scannet(root, item, points):
    """Matched at 640 x 480, of which intrinsics.npz are."""
    folder, (scan, frames) = root / "scannet_test_1500", item.name.split("/")
    pose0, pose1 = (
        np.linalg.inv(np.loadtxt(folder / scan / f"pose/{frame}.txt")) for frame in frames.split("-")
    )
    indices = [resized(xy, size, (480, 640)) - 0.5 for xy, size in zip(points, item.sizes, strict=True)]
    return indices, [np.load(folder / "intrinsics.npz")[scan]] * 2, pose1 @ np.linalg.inv(pose0)


def superglue_yfcc(root, item, points):
    """Resized to 1600 px and then turned by EXIF, as are the cameras, by scales that are swapped before."""
    words = (root / LIST).read_text().splitlines()[int(item.name.split("/")[1])].split()
    numbers, indices, cameras, turned = np.array(words[4:], float), [], [], []
    for side, (xy, upright) in enumerate(zip(points, np.array(item.sizes), strict=True)):
        turns = int(words[2 + side])
        stored = upright[:: -1 if turns % 2 else 1]
        height, width = shown = np.array([int(round(length * (1600 / max(stored)))) for length in stored])
        scales = (stored / shown)[:: 1 if turns % 2 else -1]
        indices.append(resized(xy, upright, shown[:: -1 if turns % 2 else 1]) - 0.5)
        camera = np.dot(np.diag([1 / scales[0], 1 / scales[1], 1.0]), numbers[9 * side :][:9].reshape(3, 3))
        fx, fy, cx, cy = camera[0, 0], camera[1, 1], camera[0, 2], camera[1, 2]
        cameras.append(
            (
                np.array([[fx, 0, cx], [0, fy, cy], [0, 0, 1]]),
                np.array([[fy, 0, cy], [0, fx, width - 1 - cx], [0, 0, 1]]),
                np.array([[fx, 0, width - 1 - cx], [0, fy, height - 1 - cy], [0, 0, 1]]),
                np.array([[fy, 0, height - 1 - cy], [0, fx, cx], [0, 0, 1]]),
            )[turns]
        )
        angle, turn = np.deg2rad((0, 270, 180, 90)[turns]), np.eye(4)
        turn[:2, :2] = [[np.cos(angle), -np.sin(angle)], [np.sin(angle), np.cos(angle)]]
        turned.append(turn)
    return indices, cameras, turned[1] @ numbers[18:].reshape(4, 4) @ np.linalg.inv(turned[0])


@pytest.mark.parametrize(
    ("name", "protocol", "steps", "threshold_px", "allowed"),
    [
        ("megadepth1500", "loftr", loftr_megadepth, 0.5, 1e-4),
        ("scannet1500", "loftr", loftr_scannet, 0.5, 5e-4),
        ("yfcc", "superglue_yfcc", superglue_yfcc, 1.0, 5e-4),
    ],
)
def test_official_pixels_give_the_official_numbers_bit_for_bit(
    root, name, protocol, steps, threshold_px, allowed
):
    benchmark = open_benchmark(name, root, f"protocol={protocol}", "protocol.pose.pixels=official")
    assert f"{protocol}, official pixels: " in benchmark.title
    for index in range(len(benchmark)):
        item, points = noisy_matches(benchmark, index)
        xy, cameras, motion = steps(root, item, points)
        xy0, xy1 = (normalised(*view) for view in zip(xy, cameras, strict=True))
        focal = np.mean([cameras[0][0, 0], cameras[1][1, 1]] * 2)
        _, rotation, translation = official_pose(xy0, xy1, threshold_px / focal)
        cosine = np.clip((np.trace(np.dot(rotation.T, motion[:3, :3])) - 1) / 2, -1.0, 1.0)
        lengths = np.linalg.norm(translation) * np.linalg.norm(motion[:3, 3])
        moved = np.rad2deg(np.arccos(np.clip(np.dot(translation, motion[:3, 3]) / lengths, -1.0, 1.0)))
        error = max(np.rad2deg(np.abs(np.arccos(cosine))), min(moved, 180 - moved))
        found = benchmark.score(item, matched(*points))
        # Sines of quarter turns are not quite 0 and 1 in the official code.
        turned = name == "yfcc" and any(TURNS[index])
        assert found["pose_error"] == (pytest.approx(error, abs=1e-9) if turned else error)
        x, y, z = motion[:3, 3]
        essential = np.array([[0, -z, y], [z, 0, -x], [-y, x, 0]]) @ motion[:3, :3]
        xy0, xy1 = (np.concatenate([part, np.ones_like(part[:, :1])], -1) for part in (xy0, xy1))
        line1, line0 = xy0 @ essential.T, xy1 @ essential
        squares = 1 / (line1[:, 0] ** 2 + line1[:, 1] ** 2) + 1 / (line0[:, 0] ** 2 + line0[:, 1] ** 2)
        assert found["epipolar_precision"] == np.mean(np.sum(xy1 * line1, -1) ** 2 * squares < allowed)
