"""Homographies: corner errors as official codes compute them, matching scores, and rendered photographs."""

from dataclasses import replace

import cv2
import numpy as np
import pytest
import torch
from benchmark_files import SHIFT, TILTED
from benchmarking import matched, no_match, open_benchmark, score, truth

from retracker.benchmarks.photo_homographies import Light, draw_views, relight, render_view
from retracker.benchmarks.solvers import NoSolutionError, PoseLibHomography, direct_linear
from retracker.data.warped_images import Warping
from retracker.geometry.homography import transform
from retracker.metrics.matching import mean_corner_error, warp_points


@pytest.fixture
def hpatches(root_of):
    def under(preset, *overrides):
        pytest.importorskip("poselib" if "poselib" in preset else "cv2")
        return open_benchmark("hpatches", root_of("hpatches"), f"protocol={preset}", *overrides)

    return under


@pytest.mark.parametrize("preset", ["loftr", "roma", "gluefactory_opencv", "gluefactory_poselib"])
def test_the_truth_scores_100_and_no_match_nothing_under_every_preset(hpatches, preset):
    benchmark = hpatches(preset)
    found = benchmark.summarise([score(benchmark, index) for index in (0, 7)])
    assert all(found[c.metric] == pytest.approx(1 if c.percent else 300, abs=5e-5) for c in benchmark.columns)
    scores = score(benchmark, 7, no_match)
    found = benchmark.summarise([scores])
    assert {found[column.metric] for column in benchmark.columns if "M.score" not in column.heading} == {0.0}
    assert scores["corner_error"] == np.inf if preset != "roma" else 100 < scores["corner_error"] < 1000


@pytest.mark.parametrize(("preset", "mma"), [("roma", 1.0), ("loftr", 0.0)])  # px as stored, and as enlarged
def test_the_identity_is_off_by_the_shift(hpatches, preset, mma):
    """All corners move by (6, 8): 10 px of an image whose short side is 240, not 480."""
    xy = torch.cartesian_prod(torch.linspace(0, 320, 12), torch.linspace(0, 240, 12))
    pair = score(hpatches(preset), 0, lambda *_: matched(xy, xy))
    assert pair["corner_error"] == pytest.approx(20, abs=1e-3) and pair["closeness"] == 0
    assert pair["mma_10"] == mma and pair["inliers"] == 144
    assert np.isnan(pair["matching_score_3"])  # it has no keypoints


def roma_error(points0, points1, matrix):
    """As RoMa's benchmark computes it, from raster points; the short side is 240 px, half of 480."""
    found, _ = cv2.findHomography(points0 - 0.5, points1 - 0.5, cv2.RANSAC, 3 / 2, confidence=0.99999)
    return 2 * mean_corner_error(found, matrix, 319, 239)


def gluefactory_error(points0, points1, matrix):
    """As glue-factory computes it, from points in the resized images: here twice as large."""
    found, _ = cv2.findHomography(points0, points1, cv2.RANSAC, 0.5, maxIters=3000, confidence=0.995)
    return mean_corner_error(found, np.diag([2, 2, 1]) @ matrix @ np.diag([0.5, 0.5, 1]), 640, 480)


@pytest.mark.parametrize("preset", ["roma", "gluefactory_opencv"])
@pytest.mark.parametrize(("index", "matrix"), [(0, SHIFT), (5, TILTED)])
def test_corner_errors_are_those_of_the_official_computation(hpatches, preset, index, matrix):
    benchmark, official = hpatches(preset), roma_error if preset == "roma" else gluefactory_error
    item = benchmark.read(index)
    answer = truth(item, noise=2.0)(*map(benchmark.resize, item.images))
    answer.points1[:60] = torch.rand(60, 2, generator=torch.Generator().manual_seed(1)) * 200
    error = score(benchmark, index, lambda *_: answer)["corner_error"]
    expected = official(answer.points0.numpy(), answer.points1.numpy(), matrix)
    assert 0.1 < error < 60 and error == pytest.approx(expected, rel=1e-9)


def test_only_the_most_confident_matches_are_solved_with(hpatches):
    benchmark = hpatches("loftr", "protocol.homography.max_matches=50")
    item = benchmark.read(0)
    answer = truth(item)(*map(benchmark.resize, item.images))
    answer.points1[:250] += 30.0
    found = score(benchmark, 0, lambda *_: answer)
    assert found["corner_error"] < 1e-3 and found["inliers"] == 50 and found["matches"] == 300


def test_the_linear_fit_weighs_matches_by_confidence():
    points0 = np.random.default_rng(0).uniform(0, 300, (40, 2))
    points1, weights = warp_points(TILTED, points0), (np.arange(40) >= 10).astype(float)
    points1[:10] += 50
    found = direct_linear(points0, points1, weights)
    np.testing.assert_allclose(found / found[2, 2], TILTED, atol=1e-7)
    worse = direct_linear(points0, points1, weights + 0.01)
    assert np.abs(worse / worse[2, 2] - TILTED).max() > 1e-3
    with pytest.raises(NoSolutionError, match="3 correspondences"):
        direct_linear(points0, points1, (np.arange(40) < 3).astype(float))
    with pytest.raises(NoSolutionError, match="all points"):
        direct_linear(np.ones((5, 2)), points1[:5], np.ones(5))


def test_points_on_a_line_have_no_homography_whatever_poselib_did_before():
    pytest.importorskip("poselib")
    solve, points = PoseLibHomography(options={}), np.random.default_rng(0).uniform(0, 400, (200, 2))
    assert solve(points, points * 1.1 + 3, 1.0)[1].all()
    line = np.repeat(points[:, :1], 2, axis=1)
    with pytest.raises(NoSolutionError):
        solve(line, line * 1.1 + 3, 1.0)


# Photographs under random homographies

VIEW = (60, 80)  # height, width
STRONG = Warping(zoom=1.6, turn=45, scale=0.5, stretch=0.25, shift=0.15, tilt=0.3, bend=0)
DARK = Light(brightness=0, slope=0, tint=0, gamma=0, noise=0)


def centres(height, width):
    return torch.from_numpy(np.dstack(np.meshgrid(np.arange(width), np.arange(height))).reshape(-1, 2) + 0.5)


def test_each_pixel_shows_the_place_that_its_centre_is_taken_to():
    """Of a photograph whose red is x and whose green is y; half a pixel in either image would be noticed."""
    photograph = np.dstack([centres(190, 250).reshape(190, 250, 2), np.zeros((190, 250))]).astype(np.float32)
    rng = np.random.default_rng(0)
    for _ in range(3):
        views = draw_views((190, 250), VIEW, STRONG, rng)
        image0, image1 = (render_view(photograph, view, VIEW)[..., :2] for view in views)
        place, _ = transform(views[0], centres(*VIEW))
        inner = ((place > 8) & (place < torch.tensor([242, 182]))).all(-1).numpy()
        error = (image0.reshape(-1, 2) - place.numpy())[inner]
        assert inner.sum() > 2000 and np.abs(error.mean(axis=0)).max() < 0.01 and np.abs(error).max() < 0.1
        there, _ = transform(torch.linalg.inv(views[1]) @ views[0], centres(*VIEW))
        seen = cv2.remap(image1, (there.float().numpy() - 0.5)[:, None], None, cv2.INTER_LINEAR)[:, 0]
        inner &= ((there > 2) & (there < torch.tensor([78, 58]))).all(-1).numpy()
        assert np.abs((seen - image0.reshape(-1, 2))[inner].mean(axis=0)).max() < 0.05


def test_a_pattern_too_fine_for_a_view_turns_grey_and_an_edge_stays_sharp():
    stripes, edge = np.zeros((200, 200, 3), np.float32), np.zeros((60, 80, 3), np.float32)
    stripes[:, ::2], edge[:, 40:] = 200, 200
    view = torch.tensor([[2.9, 0.3, 4.0], [-0.3, 2.7, 20.0], [0, 0, 1.0]], dtype=torch.float64)
    shown = render_view(stripes, view, VIEW)[2:-2, 2:-2]
    assert abs(shown.mean() - 100) < 1 and shown.std() < 22  # one sample a pixel would leave 100
    assert np.abs(render_view(edge, torch.eye(3, dtype=torch.float64), VIEW) - edge).max() < 30


def test_warps_that_leave_the_photograph_are_refused(monkeypatch):
    monkeypatch.setattr("retracker.benchmarks.photo_homographies.ATTEMPTS", 10)
    with pytest.raises(ValueError, match="no two views of a photograph show it and each other.*warp it less"):
        draw_views((300, 450), (240, 320), replace(STRONG, shift=9), np.random.default_rng(0))


def test_light_stays_within_its_limits():
    view = np.full((*VIEW, 3), 100, np.float32)
    assert (relight(view, DARK, np.random.default_rng(1)) == 100).all()
    changed = replace(DARK, brightness=0.2, slope=0.3)
    levels = [relight(view, changed, np.random.default_rng(seed)).float() for seed in range(20)]
    means = torch.stack([level.mean() for level in levels])
    assert 79 < means.min() < 90 and 110 < means.max() < 121
    assert max(float(level.max() / level.min()) for level in levels) > 1.3  # light falls from a side
    assert 4.7 < relight(view, replace(DARK, noise=5), np.random.default_rng(0)).float().std() < 5.3


def test_any_folder_of_photographs_can_be_used(tmp_path):
    (tmp_path / "deeper").mkdir()
    for name in ("b.png", "deeper/a.jpg"):
        cv2.imwrite(str(tmp_path / name), np.random.default_rng(0).integers(0, 255, (300, 400, 3), np.uint8))
    (tmp_path / "notes.txt").write_text("no photograph")
    options = f"benchmark.folder={tmp_path}", "benchmark.size=[80,60]"
    benchmark = open_benchmark("photo_homographies", "nowhere", *options)
    assert len(benchmark) == 40 and benchmark.items[0] == "moderate/b.png/0"
    assert benchmark.read(39).images[1].shape == (3, *VIEW)
