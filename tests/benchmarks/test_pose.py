"""Relative pose: its solvers, and what the presets make of the same matches."""

import math
import pickle
from contextlib import nullcontext, suppress

import cv2
import numpy as np
import pytest
import torch
from benchmark_files import LIST, TURNS, scene_of
from benchmarking import knowing, matched, no_match, open_benchmark, score
from pair_layouts import true_places

from retracker.benchmarks.methods import choices
from retracker.benchmarks.pose import FileCamera, PosedPair
from retracker.benchmarks.solvers import FOCALS, NoSolutionError, OpenCV, PoseLib
from retracker.metrics import pose as metrics

CAMERA0 = np.array([[500.0, 0, 320], [0, 520, 240], [0, 0, 1]])
CAMERAS = CAMERA0, np.array([[610.0, 0, 300], [0, 600, 250], [0, 0, 1]])
MOTION = np.eye(4)
MOTION[:3, :3], MOTION[:3, 3] = cv2.Rodrigues(np.array([0.05, 0.2, -0.1]))[0], [1.0, 0.1, 0.2]
INTRINSICS = tuple(map(torch.from_numpy, CAMERAS))
PAIR = PosedPair(
    images=(torch.zeros(3, 480, 640, dtype=torch.uint8), torch.zeros(3, 500, 600, dtype=torch.uint8)),
    intrinsics=INTRINSICS,
    file_cameras=tuple(FileCamera(intrinsics=camera) for camera in INTRINSICS),
    pose_0to1=torch.from_numpy(MOTION),
    name="a/b",
)


def seen(count=200, *, seed=0, noise_px=0.0, wrong=0.0, far=1.0):
    """Points ``far`` times six baselines away, in px of both views; noisy, and a share of them wrong."""
    random = np.random.default_rng(seed)
    xyz0 = far * (random.uniform(-1.5, 1.5, (count, 3)) + [0, 0, 6])
    xyz1 = xyz0 @ MOTION[:3, :3].T + MOTION[:3, 3]
    points0, points1 = ((xyz @ k.T)[:, :2] / xyz[:, 2:] for xyz, k in zip((xyz0, xyz1), CAMERAS, strict=True))
    points1 = points1 + noise_px * random.standard_normal(points1.shape)
    lost = random.random(count) < wrong
    points1[lost] = random.uniform([0, 0], [600, 500], (lost.sum(), 2))
    return points0, points1


def opencv(method="RANSAC", focal="first_x_second_y"):
    return OpenCV(method=method, focal=focal, confidence=0.99999)


@pytest.mark.parametrize("name", [*FOCALS, "poselib"])
def test_a_solver_finds_the_pose_and_separates_wrong_matches(name):
    solver = opencv(focal=name) if name in FOCALS else pytest.importorskip(name) and PoseLib(options={})

    def solve(points, threshold_px):
        rotation, translation, inliers = solver(*points, CAMERAS, threshold_px)
        angle = metrics.rotation_error(rotation, MOTION[:3, :3])
        return max(angle, metrics.translation_error(translation, MOTION[:3, 3])), inliers

    error, inliers = solve(seen(), 0.5)
    assert error < 1e-4 and inliers.all()
    points = seen(noise_px=0.2, wrong=0.4)
    (error, inliers), wrong = solve(points, 1.0), np.linalg.norm(points[1] - seen()[1], axis=1) > 20
    assert error < 2 and inliers[~wrong].mean() > 0.6 and inliers[wrong].mean() < 0.2
    for count in (0, 4):
        with pytest.raises(NoSolutionError):
            solve(seen(count), 0.5)


def official_pose(xy0, xy1, threshold):
    """estimate_pose of SuperGlue, LoFTR and RoMa, behind normalisation: number of inliers, R and t."""
    found, mask = cv2.findEssentialMat(xy0, xy1, np.eye(3), cv2.RANSAC, prob=0.99999, threshold=threshold)
    best = (0, None, None)
    for essential in np.split(found, len(found) // 3):
        count, rotation, translation, _ = cv2.recoverPose(essential, xy0, xy1, np.eye(3), mask=mask)
        best = (count, rotation, translation[:, 0]) if count > best[0] else best
    return best


@pytest.mark.parametrize("far", [1.0, 8.0])
@pytest.mark.parametrize("count", [5, 6, 40, 300])
def test_poses_are_those_of_the_official_steps_bit_for_bit(count, far):
    points = seen(count, seed=count, noise_px=0.3, wrong=0.2 if count > 6 else 0.0, far=far)
    # fx0 500, fy0 520, fx1 610, fy1 600: SuperGlue's typo takes fx0 and fy1 twice each.
    assert FOCALS["first_x_second_y"](*CAMERAS) == 550 and FOCALS["mean_focal"](*CAMERAS) == 557.5
    inliers, *pose = official_pose(*map(metrics.normalised, points, CAMERAS, strict=True), 0.5 / 550)
    cv2.setRNGSeed(count)  # which changes nothing
    with nullcontext() if inliers else pytest.raises(NoSolutionError):
        assert all(map(np.array_equal, opencv()(*points, CAMERAS, 0.5)[:2], pose, strict=True))


@pytest.mark.parametrize("points", [np.full((20, 2), 100.0), np.zeros((20, 2)), np.c_[:20.0, :20.0]])
@pytest.mark.parametrize("method", ["RANSAC", "USAC_MAGSAC"])
def test_degenerate_points_are_a_failure_or_some_pose_but_no_crash(points, method):
    with suppress(NoSolutionError):
        opencv(method)(points, points + 3, CAMERAS, 0.5)


@pytest.fixture
def preset(root_of):
    """A benchmark whose first pair is PAIR, under configs/protocol/<name>.yaml; outdoors or indoors."""

    def under(name, *changes, data="megadepth1500"):
        pytest.importorskip("poselib" if "poselib" in name else "cv2")
        overrides = [f"protocol={name}", *(f"protocol.pose.{change}" for change in changes)]
        benchmark = open_benchmark(data, root_of(data), *overrides)
        benchmark.read = lambda _: PAIR
        return benchmark

    return under


def scored(benchmark, *count, **faults):
    return score(benchmark, 0, knowing(PAIR, *seen(*count, **faults)))


@pytest.mark.parametrize("data", ["megadepth1500", "scannet1500"])
@pytest.mark.parametrize("name", choices("protocol"))
def test_exact_matches_score_100_under_every_preset(preset, name, data):
    benchmark = preset(name, data=data)
    found = benchmark.summarise([scored(benchmark)])
    assert min(found[column.metric] for column in benchmark.headline) > 0.9999
    assert found["epipolar_precision"] == found["solved"] == found["share_below_1"] == 1
    assert scored(benchmark, 60, noise_px=0.3, wrong=0.1) == scored(benchmark, 60, noise_px=0.3, wrong=0.1)


@pytest.mark.parametrize(("name", "expected"), [("loftr", math.inf), ("roma", 90.0)])
def test_a_failure_counts_as_the_protocol_says(preset, name, expected):
    benchmark = preset(name)
    scores, nothing = scored(benchmark, 4), score(benchmark, 0, no_match)
    assert scores["pose_error"] == scores["rotation_error"] == nothing["pose_error"] == expected
    assert scores["closeness"] == -min(expected, 180) and scores["solved"] == scores["inliers"] == 0
    assert nothing["matches"] == nothing["epipolar_precision"] == 0
    found = benchmark.summarise([scores, scored(benchmark)])
    assert found["exact_auc_5"] == pytest.approx(0.5, abs=0.01) and found["solved"] == 0.5


def test_errors_of_all_runs_are_pooled_and_the_best_threshold_is_reported(preset):
    scores = scored(preset("roma"), 60, noise_px=0.3, wrong=0.1)
    errors = [scores[f"pose_error_0.5px_run{run}"] for run in range(1, 6)]
    assert len(set(errors)) > 1 and scores["pose_error"] == sorted(errors)[2]
    found = preset("roma").summarise([scores])
    for kind, area in (("exact", metrics.pose_auc), ("approximate", metrics.approximate_pose_auc)):
        assert [found[f"{kind}_auc_{degrees}"] for degrees in (5, 10, 20)] == area(errors)
    benchmark = preset("gluefactory_opencv", "thresholds_px=[100.0,0.5,2.0]")
    scores = scored(benchmark, 60, noise_px=0.3, wrong=0.3)
    areas = {px: sum(metrics.pose_auc([scores[f"pose_error_{px:g}px_run1"]])) for px in (100.0, 0.5, 2.0)}
    assert benchmark.summarise([scores])["threshold_px"] == max(areas, key=areas.get) != 100
    assert "best of 100, 0.5, 2 px" in benchmark.title


def test_matches_are_sampled_once_and_shuffled_for_each_run(preset):
    first, *others = preset("roma", "samples=50").rules.selections(400)
    assert len(first) == 50 and len(set(first.tolist())) == 50 and first.max() > 50
    assert all(sorted(other) == sorted(first) and not np.array_equal(other, first) for other in others)
    assert [chosen.tolist() for chosen in preset("loftr").rules.selections(4)] == [[0, 1, 2, 3]]


# ``pixels=official``: the steps of each official code, as read in their repositories, on the same matches.


def resized(xy, old, new):
    """Points of an image of one height and width, at another."""
    return xy * (np.array(new[::-1]) / np.array(old[::-1]))


def noisy_matches(benchmark, index):
    """An item, and matches in px of its images: noisy, a quarter of them wrong."""
    item, random = benchmark.read(index), np.random.default_rng(index)
    scene, frames = scene_of(benchmark, index)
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
    pose0, pose1 = (np.linalg.inv(np.loadtxt(folder / scan / f"pose/{t}.txt")) for t in frames.split("-"))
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
        right, below = width - 1 - cx, height - 1 - cy
        cx, cy = ((cx, cy), (cy, right), (right, below), (below, cx))[turns]
        fx, fy = (fy, fx) if turns % 2 else (fx, fy)
        cameras.append(np.array([[fx, 0, cx], [0, fy, cy], [0, 0, 1]]))
        angle, turn = np.deg2rad((0, 270, 180, 90)[turns]), np.eye(4)
        turn[:2, :2] = [[np.cos(angle), -np.sin(angle)], [np.sin(angle), np.cos(angle)]]
        turned.append(turn)
    return indices, cameras, turned[1] @ numbers[18:].reshape(4, 4) @ np.linalg.inv(turned[0])


@pytest.mark.parametrize(
    ("steps", "name", "threshold_px", "allowed", "indices"),
    [
        (loftr_megadepth, "megadepth1500", 0.5, 1e-4, (0, 1, 4, 9)),
        (loftr_scannet, "scannet1500", 0.5, 5e-4, (0, 1)),
        (superglue_yfcc, "yfcc", 1.0, 5e-4, (0, 4, 5, 11, 14)),
    ],
)
def test_official_pixels_give_the_official_numbers(root_of, steps, name, threshold_px, allowed, indices):
    benchmark = open_benchmark(name, root_of(name), "protocol.pose.pixels=official")
    assert f"({benchmark.rules.name}, official pixels: " in benchmark.title
    for index in indices:
        item, points = noisy_matches(benchmark, index)
        xy, cameras, motion = steps(root_of(name), item, points)
        xy0, xy1 = map(metrics.normalised, xy, cameras, strict=True)
        focal = np.mean([cameras[0][0, 0], cameras[1][1, 1]] * 2)
        _, rotation, translation = official_pose(xy0, xy1, threshold_px / focal)
        angle = metrics.rotation_error(rotation, motion[:3, :3])
        error = max(angle, metrics.translation_error(translation, motion[:3, 3]))
        found = benchmark.score(item, matched(*points))
        # Bit for bit, except that sines of quarter turns are not quite 0 and 1 in the official code.
        turned = name == "yfcc" and any(TURNS[index])
        assert found["pose_error"] == (pytest.approx(error, abs=1e-9) if turned else error)
        x, y, z = motion[:3, 3]
        essential = np.array([[0, -z, y], [z, 0, -x], [-y, x, 0]]) @ motion[:3, :3]
        xy0, xy1 = (np.concatenate([part, np.ones_like(part[:, :1])], -1) for part in (xy0, xy1))
        line1, line0 = xy0 @ essential.T, xy1 @ essential
        squares = 1 / (line1[:, 0] ** 2 + line1[:, 1] ** 2) + 1 / (line0[:, 0] ** 2 + line0[:, 1] ** 2)
        assert found["epipolar_precision"] == np.mean(np.sum(xy1 * line1, -1) ** 2 * squares < allowed)
