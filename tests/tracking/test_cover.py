"""Points that seed themselves: where they begin, when they retire, and what becomes of a stopped run."""

from itertools import chain, count, repeat

import cv2
import numpy as np
import pytest
import torch
from skimage import data

import retracker
from retracker import Cover, Reason
from retracker.backends.slots import balanced_group_size
from retracker.media.sources import open_frames
from retracker.tracking.cover import CoverTracker
from retracker.tracking.driver import Driver
from retracker.tracking.journal import Journal
from retracker.tracking.seeding import choose_seeds
from retracker.types import FrameTracks

HEIGHT, WIDTH, SPEED = 96, 128, 6  # pixels; in 22 frames, all that was seen has left
GRAVEL = np.repeat(data.gravel()[..., None], 3, axis=-1)
NO_POINTS = np.zeros((0, 2))


def pan(num_frames, speed=SPEED):
    return np.stack([GRAVEL[:HEIGHT, speed * t :][:, :WIDTH] for t in range(num_frames)])


def frame_of(image):
    return torch.from_numpy(np.ascontiguousarray(image)).permute(2, 0, 1)


def per_quarter(xy):
    return np.histogram2d(*np.asarray(xy).T, bins=2, range=[[0, WIDTH], [0, HEIGHT]])[0].ravel()


@pytest.fixture(scope="module")
def model():
    return retracker.load("tiny")


@pytest.fixture(scope="module")
def covered(model):
    return retracker.track(model, pan(30), Cover(40), fps=10)


@pytest.mark.parametrize("zoom", [1, 8])
def test_seeds_lie_on_corners(zoom):
    image = np.zeros((HEIGHT, WIDTH, 3), np.uint8)
    image[30:60, 40:90] = (200, 0, 0)
    seeds = choose_seeds(frame_of(image.repeat(zoom, 0).repeat(zoom, 1)), NO_POINTS, 50, None)
    corners = zoom * np.array([[40, 30], [40, 60], [90, 30], [90, 60]])
    assert len(seeds.xy) == 4
    assert np.abs(seeds.xy[:, None] - corners).max(-1).min(0).max() <= max(1, zoom / 4)  # the search's pixels


@pytest.mark.parametrize("noise", [0, 2])
def test_a_blank_frame_gets_no_seeds(noise):
    image = np.random.default_rng(0).normal(100, noise, (HEIGHT, WIDTH, 1)).round().astype(np.uint8)
    assert not len(choose_seeds(frame_of(image.repeat(3, 2)), NO_POINTS, 50, None).xy)


def test_seeds_fill_the_holes_and_an_even_cover_is_left_alone():
    frame = frame_of(pan(1)[0])
    even = choose_seeds(frame, NO_POINTS, 40, None).xy
    assert len(even) == 40 and per_quarter(even).min() >= 8
    assert not len(choose_seeds(frame, even, 40, None).xy)
    left = even[even[:, 0] < WIDTH / 2]
    seeds = choose_seeds(frame, left, 40, None)
    assert len(seeds.xy) == 40 - len(left) and not len(seeds.crowded)
    assert (seeds.xy[:, 0] > WIDTH / 2 - 10).mean() > 0.85


def test_points_that_have_crowded_together_give_way_and_the_oldest_stays():
    frame = frame_of(pan(1)[0])
    shrunk = choose_seeds(frame, NO_POINTS, 40, None).xy / 4  # as when a camera backs away
    shrunk[1] = shrunk[0]
    seeds = choose_seeds(frame, shrunk, 40, None)
    assert len(seeds.xy) == len(seeds.crowded) and seeds.crowded[0] == 1 and 0 not in seeds.crowded
    assert per_quarter(seeds.xy)[1:].min() >= 2


def test_a_pan_stays_covered_by_points_that_follow_it(covered):
    assert covered.num_points > 80 and covered.num_frames == 30
    for t in range(30):
        rows = covered.rows(t, t + 1)
        xy = covered.xy[rows][covered.visible[rows]]
        assert 30 <= len(xy) <= len(covered.xy[rows]) <= Cover(40).num_points
        assert per_quarter(xy).min() >= 3
    born, *start = covered.queries[covered.point].float().T
    truth = torch.stack(start, dim=-1) - SPEED * (covered.t - born)[:, None] * torch.tensor([1, 0])
    assert ((covered.xy - truth).norm(dim=-1)[covered.visible] < 1).float().mean() > 0.95


def test_the_past_does_not_see_the_future_and_an_iterator_will_do(model, covered):
    shorter = retracker.track(model, iter(pan(12)), Cover(40), fps=10)
    rows = covered.rows(0, 12)
    assert torch.equal(shorter.xy, covered.xy[rows]) and torch.equal(shorter.point, covered.point[rows])


def test_frames_that_are_encoded_ahead_give_the_same_rows(model, covered, monkeypatch):
    monkeypatch.setattr(torch, "get_num_threads", lambda: 2)
    result = retracker.track(model, pan(12), Cover(40), fps=10)
    assert torch.equal(result.xy, covered.xy[covered.rows(0, 12)])


def test_a_stopped_run_goes_on_with_the_same_rows(model, covered, tmp_path):
    def run(stop):
        source, journal = open_frames(pan(30), fps=10), Journal(tmp_path)
        steps = Driver(retracker.OnlineTracker(model), source, stop, journal).cover(Cover(40))
        return steps.earlier, steps.finish()

    for num_frames in (7, 16):
        run(chain([0] * num_frames, repeat(1)).__next__)
    earlier, result = run(None)
    assert 7 < earlier < 30
    for name in ("t", "point", "xy", "visible", "confidence", "reason", "queries"):
        assert torch.equal(getattr(result, name), getattr(covered, name)), name
    assert torch.equal(result.video.times, covered.video.times)


def test_only_the_mask_is_covered(model):
    mask = np.zeros((HEIGHT, WIDTH), bool)
    mask[50:, 60:] = True
    result = retracker.track(model, pan(16), Cover(12, mask))
    _, x, y = result.queries.T
    assert (x >= 60).all() and (y >= 50).all()
    last = result.rows(15, 16)
    assert (result.visible[last] & (result.xy[last, 0] >= 60)).sum() >= 9


def test_no_point_crosses_a_cut_but_they_outlast_a_flash(model):
    video = pan(20, speed=1)
    video[3] = 255
    video[10:] = cv2.resize(data.astronaut(), (WIDTH, HEIGHT))
    result = retracker.track(model, video, Cover(20)).dense()
    assert result.cuts == (10,)
    is_earlier = result.queries[:, 0] < 10
    assert not result.visible[10:, is_earlier].any() and result.visible[-1].sum() >= 18
    assert result.visible[9, :20].sum() >= 15


def test_points_begin_at_once_after_blank_frames(model):
    video = pan(5)
    video[:3] = 0
    assert retracker.track(model, video, Cover(10)).t.bincount().tolist() == [0, 0, 0, 10, 10]


def test_room_for_lost_points_makes_no_further_group(monkeypatch):
    monkeypatch.setattr("retracker.backends.slots.spare_threads", lambda: 2)
    sizes = [balanced_group_size(*points) for points in ((20, 2), (100, 0), (100, 10), (300, 0), (300, 30))]
    assert sizes == [104, 104, 112, 152, 168]


class Blinking:
    """A tracker whose points rest, and of which the first is hidden from frame 2 on."""

    config = retracker.TrackingConfig()

    def reset(self):
        self.points, self.ids, self.t = {}, count(), 0

    def add_queries(self, xy):
        new = {next(self.ids): point for point in xy}
        self.points |= new
        return torch.tensor(list(new), dtype=torch.long)

    def remove_queries(self, ids):
        self.points = {key: xy for key, xy in self.points.items() if key not in ids}

    def step(self, _):
        ids, self.t = torch.tensor(list(self.points)), self.t + 1
        visible = (ids > 0) | (self.t <= 2)
        reason = torch.where(visible, Reason.VISIBLE, Reason.LOST).byte()
        return FrameTracks(
            tracks=torch.stack([*self.points.values()]), visible=visible, reason=reason, ids=ids
        )


@pytest.mark.parametrize(("interval_s", "last_frame"), [(0.5, 7), (1.0, 4), (30.0, 4), (np.nan, 91)])
def test_a_lost_point_retires_after_three_seconds(interval_s, last_frame):
    points = CoverTracker(Blinking(), Cover(10), (HEIGHT, WIDTH), None)
    frame = frame_of(pan(1)[0])
    for t in range(last_frame + 5):
        answer = points.step(frame, frame, t * interval_s, ())
    rows = points.columns()
    assert rows["t"][rows["point"] == 0].max() == last_frame and answer.ids.tolist() == [*range(1, 11)]


@pytest.mark.parametrize(
    ("cover", "options", "said"),
    [
        (lambda: Cover(0), {}, "at least 1 point"),
        (lambda: Cover(5, np.ones((3, 4))), {}, "expected a mask of the frame's"),
        (lambda: Cover(5, np.zeros((HEIGHT, WIDTH))), {}, "the mask is empty"),
        (lambda: Cover(5), {"backward": True}, "backward: is for queries that are given"),
    ],
)
def test_mistakes_are_named(model, cover, options, said):
    with pytest.raises(ValueError, match=said):
        retracker.track(model, pan(2), cover(), **options)
