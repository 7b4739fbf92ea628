"""Tracks that have changed places are found by tracking them back."""

from dataclasses import replace

import pytest
import skimage.data
import torch

import retracker
from retracker.tracking.way_back import REACH, SPACING, WayBack, probe_starts, vote
from retracker.types import FrameTracks, Tracks

HERE, THERE = torch.tensor([20.0, 20.0]), torch.tensor([80.0, 20.0])


class Resting:
    """A perfect tracker of a scene in which nothing moves."""

    most = 0

    def reset(self):
        self.points, self.count = {}, 0

    def add_queries(self, xy):
        self.points |= dict(enumerate(xy, self.count))
        self.count += len(xy)

    def remove_queries(self, ids):
        for key in ids.tolist():
            del self.points[key]

    def step(self, _frame):
        self.most = max(self.most, len(self.points))
        ones = torch.ones(len(self.points))
        xy = torch.stack([HERE, *self.points.values()])[1:]
        ids = torch.tensor(list(self.points), dtype=torch.long)
        return FrameTracks(tracks=xy, visible=ones.bool(), confidence=ones, ids=ids)


def confirmed(*stories, tracker=None, read=lambda span: ((t, None) for t in span), **options):
    """A letter a frame: K a keyframe, o right, x on something else, - hidden. Returns + where confirmed."""

    def marked(letters):
        return torch.tensor([[letter in letters for letter in story] for story in stories]).T

    xy = torch.where(marked("x")[..., None], THERE, HERE)
    tracks = Tracks(tracks=xy, visible=~marked("-"), confidence=torch.ones(xy.shape[:2]))
    found = WayBack(tracks, marked("K"), (100, 100), **options).confirmed(tracker or Resting(), read)
    return None if found is None else ["".join(".+"[x] for x in column) for column in found.T.tolist()]


@pytest.mark.parametrize(
    "story",
    [
        "K",
        "K" + "o" * 100,
        "K" + "o" * 11 + "x" * 100,
        "K" + "o" * 11 + "x" * 12 + "o" * 12,
        "K" + "o" * 8 + "-" * 200 + "o" * 9,
        "K" + "o" * 8 + "-" * 200 + "x" * 9,
        "x" * 20 + "o" * 8 + "K" + "---",
        "K" + "o" * 11 + "x" * 60 + "o" * 9 + "K" + "oo",
    ],
    ids=["one frame", "right", "swap", "excursion", "occlusion", "found elsewhere", "backward", "keyframes"],
)
def test_just_the_right_positions_are_confirmed(story):
    assert confirmed(story) == ["".join("+" if letter in "Ko" else "." for letter in story)]


def test_points_are_checked_independently_and_in_any_number_of_passes():
    stories = "K" + "o" * 29, "---K" + "o" * 8 + "x" * 18, "o-o" * 9 + "Kxx"
    alone = [confirmed(story)[0] for story in stories]
    assert confirmed(*stories) == alone
    tracker = Resting()
    assert confirmed(*stories, tracker=tracker, at_once=REACH + 1) == alone
    assert tracker.most <= REACH + 1


def test_few_probes_are_tracked_at_once_however_long_the_video():
    tracker = Resting()
    confirmed("K" + "o" * 50 * SPACING, tracker=tracker)
    assert tracker.most == REACH + 1


def test_a_check_that_is_stopped_has_no_result():
    assert confirmed("Kooo", read=lambda span: ((t, None) for t in span[:2])) is None


def test_probes_start_in_the_last_visible_frame_of_each_few_and_before_a_keyframe():
    story = "oKooo-" + "------" + "ooKooo" + "o"
    seen, given = (torch.tensor([[letter in letters] for letter in story]) for letters in ("oK", "K"))
    assert probe_starts(seen, given).nonzero()[:, 0].tolist() == [4, 13, 17, 18]


@pytest.mark.parametrize(("returning", "holds"), [(1, False), (2, True), (3, True)])
def test_two_of_three_probes_must_return(returning, holds):
    given = torch.tensor([[True], [False], [False], [False]])
    meets = torch.zeros(4, 1, REACH + 1, dtype=torch.bool)
    for t in (1, 2, 3):
        meets[t, 0, : 4 - t] = True
    meets[0, 0, 1 : 1 + returning] = True
    assert vote(meets, ~given, given)[1, 0] == holds


def test_check_lowers_the_confidence_of_points_from_where_they_are_swapped():
    model = retracker.load("tiny")
    photo = torch.from_numpy(skimage.data.astronaut()[::3, ::3]).permute(2, 0, 1)
    video = torch.stack([photo.roll(t, -1) for t in range(2 * SPACING)])
    result = retracker.track(model, video, [[0, 68.0, 34.0], [0, 56.0, 116.0], [0, 100.0, 113.0]])
    swapped = replace(result, tracks=result.tracks.clone())
    swapped.tracks[SPACING:, :2] = result.tracks[SPACING:, [1, 0]]
    checked = retracker.check(model, video, swapped)

    expected = result.confidence.clone()
    expected[SPACING:, :2] = 0.5
    assert torch.equal(checked.confidence, expected)
    assert torch.equal(checked.tracks, swapped.tracks)
    assert checked.visible.all()
    assert torch.equal(retracker.check(model, video, checked).confidence, expected)


def test_an_iterator_cannot_be_checked(model, sample):
    result = retracker.track(model, sample.video, [[0, 30.0, 30.0]])
    with pytest.raises(ValueError, match="can be read only once"):
        retracker.check(model, iter(sample.video), result)
