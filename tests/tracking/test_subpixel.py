"""Least-squares matching finds known shifts to a fraction of a pixel, for tracks and for matches."""

import cv2
import numpy as np
import pytest
import torch

from retracker.checkpoint import load
from retracker.matching.matcher import grid_points, match
from retracker.matching.subpixel import refine_subpixel
from retracker.stages.patches.alignment import RADIUS
from retracker.tracking.online import OnlineTracker
from retracker.tracking.video import track

SIZE = (160, 200)  # height, width


def picture(seed=0, size=SIZE, blur=2.0):
    noise = np.random.default_rng(seed).uniform(0, 255, (*size, 3))
    smooth = cv2.GaussianBlur(noise, (0, 0), blur)
    return cv2.normalize(smooth, None, 20, 220, cv2.NORM_MINMAX).astype(np.uint8)


def warped(image, matrix):
    """The image under a map of raster coordinates (2 x 3), which OpenCV counts from pixels' centres."""
    indices = np.array(matrix, dtype=float)
    indices[:, 2] += indices[:, :2] @ [0.5, 0.5] - 0.5
    size = image.shape[1::-1]
    return cv2.warpAffine(image, indices, size, flags=cv2.INTER_CUBIC, borderMode=cv2.BORDER_REFLECT)


def tensor(image):
    return torch.from_numpy(image).permute(2, 0, 1).contiguous()


def moved(points, matrix):
    matrix = torch.tensor(matrix)
    return points @ matrix[:, :2].T + matrix[:, 2]


def inner_grid(count, size=SIZE, margin=20):
    points = grid_points(*size, count)
    return points[((points > margin) & (points < torch.tensor([size[1], size[0]]) - margin)).all(-1)]


def drifting(num_frames, step, size=SIZE, blur=1.5):
    """A texture that drifts by a known fraction of a pixel per frame, queries, and their true tracks."""
    image, points = picture(size=size, blur=blur), inner_grid(6, size, 30)
    moves = [[[1.0, 0.0, t * step[0]], [0.0, 1.0, t * step[1]]] for t in range(num_frames)]
    truth = points + torch.arange(num_frames)[:, None, None] * torch.tensor(step)
    video = torch.stack([tensor(warped(image, matrix)) for matrix in moves])
    return video, torch.cat([torch.zeros(len(points), 1), points], dim=1), truth


@pytest.mark.parametrize(
    "matrix",
    [
        [[1.0, 0.0, 3.4], [0.0, 1.0, -1.7]],
        [[1.15, -0.1, 2.3], [0.12, 0.9, 1.1]],
        [[0.85, 0.15, 4.0], [-0.15, 0.85, 21.3]],
    ],
)
def test_a_known_affine_map_is_found_to_a_twentieth_of_a_pixel(matrix):
    image, points = picture(), inner_grid(10)
    points = points[(moved(points, matrix) > 15).all(-1)]
    truth = moved(points, matrix)
    rough = truth + torch.randn(truth.shape, generator=torch.Generator().manual_seed(0))
    images = tensor(image), tensor(cv2.convertScaleAbs(warped(image, matrix), alpha=0.8, beta=30))
    found = refine_subpixel(images, (points, rough), (SIZE, SIZE))
    error = (found.xy - truth).norm(dim=-1)
    assert (
        found.accepted.float().mean() > 0.9 and error.median() < 0.05 < (rough - truth).norm(dim=-1).median()
    )
    shape = torch.tensor(matrix)[:, :2].expand(len(points), 2, 2)
    assert (found.affine - shape)[found.accepted].abs().median() < 0.02
    alone = refine_subpixel(images, (points[7:8], rough[7:8]), (SIZE, SIZE))
    assert torch.equal(alone.xy[0], found.xy[7])


def test_what_moves_far_or_has_no_texture_stays():
    image, points = tensor(picture()), inner_grid(8)
    far = points + torch.tensor([9.0, 0.0])
    found = refine_subpixel((image, image), (points, far), (SIZE, SIZE))
    assert torch.equal(found.xy[~found.accepted], far[~found.accepted])
    blank = torch.full((3, *SIZE), 127, dtype=torch.uint8)
    for pair in ((image, blank), (blank, image), (blank, blank)):
        found = refine_subpixel(pair, (points, points), (SIZE, SIZE))
        assert torch.equal(found.xy, points) and not found.accepted.any()
    other = refine_subpixel((image, tensor(picture(1))), (points, points), (SIZE, SIZE))
    assert other.accepted.float().mean() < 0.2
    corners = torch.tensor([[0.0, 0.0], [200.0, 160.0], [0.5, 159.5]])
    for ends in (corners, corners[:0]):
        found = refine_subpixel((image, image), (ends, ends), (SIZE, SIZE))
        assert found.xy.isfinite().all() and ((found.xy - ends).norm(dim=-1) < RADIUS).all()


def test_large_images_of_two_sizes_are_aligned_from_coarse_to_fine():
    large, small = (640, 800), (160, 200)
    image, points = picture(size=large, blur=4.0), inner_grid(9, large, 60)
    half, truth = cv2.resize(image, (400, 320), interpolation=cv2.INTER_AREA), points / 2
    generator = torch.Generator().manual_seed(0)
    # At the working size of both a pixel of error is 4 px of the one, 2 of the other.
    rough = truth + 2 * torch.randn(truth.shape, generator=generator).clamp(-1.2, 1.2)
    error = refine_subpixel((tensor(image), tensor(half)), (points, rough), (small, small)).xy - truth
    assert error.norm(dim=-1).median() < 0.05 and (error.norm(dim=-1) < 0.3).float().mean() > 0.9
    back = refine_subpixel((tensor(half), tensor(image)), (truth, points + 2.5), (small, small))
    assert (back.xy - points).norm(dim=-1).median() < 0.1


def test_matches_are_refined_unless_told_not_to():
    net, image, matrix = load("tiny"), picture(blur=1.5), [[1.0, 0.0, 6.3], [0.0, 1.0, -4.6]]
    errors = []
    for subpixel in (False, True):
        found = match(net, tensor(image), tensor(warped(image, matrix)), grid=8, subpixel=subpixel)
        errors.append((found.points_b - moved(found.points_a, matrix)).norm(dim=-1).median())
        assert len(found) > 20
        assert ((found.points_b >= 0) & (found.points_b <= torch.tensor([200.0, 160.0]))).all()
    assert errors[1] < 0.05 < errors[0]


def test_tracks_are_refined_and_the_net_goes_on_from_there():
    net, (video, queries, truth) = load("tiny"), drifting(4, (1.3, -0.7))
    assert (track(net, video, queries).tracks[1:] - truth[1:]).norm(dim=-1).median() < 0.05
    net.verifier = None  # it changes what is reported, not where the net goes on from
    rough, fine = (track(net, video, queries, subpixel=subpixel) for subpixel in (False, True))
    assert torch.equal(rough.tracks[0], fine.tracks[0])  # the queries
    assert torch.equal(rough.confidence[:2], fine.confidence[:2])  # later ones follow from where they were
    errors = [(found.tracks[1:] - truth[1:]).norm(dim=-1).median() for found in (rough, fine)]
    assert errors[1] < 0.05 < errors[0]
    hidden = ~fine.visible[1]
    assert torch.equal(rough.tracks[1][hidden], fine.tracks[1][hidden])
    tracker = OnlineTracker(net, image_size=(SIZE[0] * SIZE[1]) ** 0.5)  # the frames' own
    tracker.add_queries(queries[:, 1:])
    found = [tracker.step(frame).tracks for frame in video]
    state = tracker._groups[0].state.network
    torch.testing.assert_close(state.last.xy[0, : len(queries)], found[-1], atol=1e-4, rtol=0)
    torch.testing.assert_close(state.velocity[0, : len(queries)], found[-1] - found[-2], atol=1e-4, rtol=0)


def test_large_frames_are_refined_at_full_resolution_and_in_a_stream_the_same():
    net, (video, queries, truth) = load("tiny"), drifting(4, (2.3, -1.45), (560, 640), 1.2)
    small, full = (track(net, video, queries, max_size=size) for size in (256, None))
    errors = [(found.tracks[1:] - truth[1:]).norm(dim=-1).median() for found in (small, full)]
    assert errors[1] < 0.05 and errors[1] < 0.8 * errors[0]
    tracker = OnlineTracker(net)
    tracker.add_queries(queries[:, 1:])
    for t, frame in enumerate(video):
        if t == 2:  # it goes on elsewhere
            kept, tracker = tracker.snapshot(), OnlineTracker(net, max_size=100)
            tracker.restore(kept)
        assert torch.equal(tracker.step(frame).tracks, full.tracks[t])
