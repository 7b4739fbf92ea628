"""Baseline trackers follow a known motion in raster pixels, and so does a tracker that sees videos turned."""

import tracemalloc

import cv2
import numpy as np
import pytest
import torch
from benchmarking import method

from retracker.benchmarks.baselines import rotated, stay, turn_points
from retracker.benchmarks.protocol import Tracked

SHIFT = torch.tensor([1.3, -0.7])  # px per frame
QUERIES = torch.tensor([[0, 30.5, 40.5], [0, 55.25, 60.0], [3, 61.0, 33.75]])
TEXTURE = cv2.GaussianBlur(np.random.default_rng(0).uniform(0, 255, (256, 256)).astype(np.float32), (0, 0), 2)
TEXTURE = (TEXTURE - TEXTURE.min()) / np.ptp(TEXTURE) * 255
SIZE = (12, 20)  # height and width of videos that are turned


def scene(num_frames, height=96, width=112, shift=SHIFT, zoom=1.0):
    """A texture in motion: raster xy of frame t shows its point xy / zoom ** t - t * shift + 60."""
    centres = np.stack(np.meshgrid(np.arange(width), np.arange(height)), -1) + 0.5
    places = [centres / zoom**t - t * np.asarray(shift) + 60 - 0.5 for t in range(num_frames)]
    frames = [cv2.remap(TEXTURE, xy.astype(np.float32), None, cv2.INTER_CUBIC) for xy in places]
    return torch.from_numpy(np.stack(frames)).round().clamp(0, 255).byte()[:, None].repeat(1, 3, 1, 1)


@pytest.mark.parametrize(("name", "error_px"), [("lucas_kanade", 0.1), ("dis_flow", 0.5)])
def test_a_known_translation_is_followed_in_raster_coordinates(name, error_px):
    tracker, video, elapsed = method("tracker", name), scene(12), torch.arange(12)[:, None] - QUERIES[:, 0]
    found, expected = tracker(video, QUERIES), QUERIES[:, 1:] + elapsed.clamp(min=0)[..., None] * SHIFT
    assert (found.tracks - expected).norm(dim=-1).max() < error_px
    assert torch.equal(found.visible, elapsed >= 0)
    torch.testing.assert_close(tracker(video, QUERIES[1:]).tracks, found.tracks[:, 1:])  # each point alone
    for each in (tracker, stay):  # without points, and without motion
        assert each(video[:1], torch.zeros(0, 3)).tracks.shape == (1, 0, 2)
        assert each(video[:1], QUERIES[:1]).tracks.tolist() == [[[30.5, 40.5]]]
    unmoved = stay(video, QUERIES)
    assert (unmoved.tracks == QUERIES[:, 1:]).all() and torch.equal(unmoved.visible, elapsed >= 0)


def test_dense_flow_is_read_at_the_centre_of_pixels():
    """A zoom about a corner: whoever reads the flow half a pixel off is off by that half times the zoom."""
    tracker, xy = method("tracker", "dis_flow"), torch.cartesian_prod(*[torch.arange(20.0, 100, 10)] * 2)
    found = tracker(scene(9, 160, 160, shift=0, zoom=1.04), torch.cat([torch.zeros(len(xy), 1), xy], dim=1))
    error = found.tracks[-1] - xy * 1.04**8
    assert error.median(dim=0).values.abs().max() < 0.05  # half a pixel would make 0.18 px of it
    with pytest.raises(ValueError, match="no preset 'slow'; there are ultrafast, fast, medium"):
        tracker(scene(2), QUERIES, preset="slow")
    with pytest.raises(ValueError, match="12 px or more, got .8, 112."):
        tracker(scene(2, height=8), QUERIES)


@pytest.mark.parametrize("name", ["lucas_kanade", "dis_flow"])
def test_points_are_hidden_when_covered_or_outside_and_few_frames_are_kept(name):
    tracker, video = method("tracker", name), scene(60)
    video[5:8, :, 20:70, 30:70] = torch.randint(0, 255, (3, 3, 50, 40), generator=seeded()).byte()
    tracemalloc.start()
    found = tracker(video, torch.tensor([[0.0, 40.0, 50.0], [0.0, 100.0, 60.0]]))
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak < 40 * video[0, 0].nbytes  # Lucas-Kanade looks back by 24 frames; in colour a frame is three
    outside = 100 + torch.arange(60) * SHIFT[0] >= 112.5  # a little late, as the flow is smooth at the border
    assert not found.visible[outside, 1].any() and found.tracks.isfinite().all()
    assert found.visible[:5, 0].all() and not found.visible[5:8, 0].any()
    assert found.visible[8:, 0].any() == (name == "lucas_kanade")  # which finds it again
    if name == "lucas_kanade":
        expected = torch.tensor([40.0, 50.0]) + torch.arange(8, 12)[:, None] * SHIFT
        assert (found.tracks[8:12, 0] - expected).norm(dim=-1).max() < 0.3


def seeded():
    return torch.Generator().manual_seed(0)


@pytest.mark.parametrize("turns", [[0], [5], [-1, 2], [0, 1, 2, 3]])
def test_each_point_takes_the_most_confident_answer_of_each_frame(turns):
    """Of a tracker that knows where points are, whichever way the video is turned."""
    upright = torch.randint(0, 256, (3, 3, *SIZE), generator=seeded(), dtype=torch.uint8)
    tracks = torch.rand(3, 5, 2, generator=seeded(), dtype=torch.float64) * torch.tensor(SIZE[::-1])
    sure = torch.rand(4, 3, 5, generator=seeded())  # turn, T, N

    def track(video, queries):
        turn = next(k for k in range(4) if torch.equal(torch.rot90(upright, k, (-2, -1)), video))
        there = turn_points(tracks, SIZE, turn)
        (x, y), (u, v) = tracks[0].long().T, there[0].long().T
        assert torch.equal(video[0, :, v, u], upright[0, :, y, x])  # points stay on their pixels
        torch.testing.assert_close(queries[:, 1:], there[0], rtol=0, atol=1e-6)
        # Its position says which turn it is from.
        return Tracked(tracks=there + turn / 8, visible=sure[turn] > 0.5, confidence=sure[turn])

    answer = rotated(track, turns)(upright, torch.cat([torch.zeros(5, 1), tracks[0]], -1))
    turns = [turn % 4 for turn in turns]
    best, chosen = sure[turns].max(0)
    assert torch.equal(answer.confidence, best) and torch.equal(answer.visible, best > 0.5)
    error = (answer.tracks - tracks).abs()
    expected = (torch.tensor(turns)[chosen] / 8).double()[..., None].expand_as(error)
    torch.testing.assert_close(error, expected, rtol=0, atol=1e-6)
