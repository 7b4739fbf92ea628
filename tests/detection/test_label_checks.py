"""What is said about labels, and which of them are held out."""

from dataclasses import replace

import numpy as np
import pytest
from beetles import PARTS, render, walk

from retracker.detection.body import as_complex, as_xy
from retracker.detection.examples import held_out_frames
from retracker.detection.labels.checks import usable_labels, without_contradictions
from retracker.detection.labels.frames import LabelledFrame, LabelledFrames

BIRD = {"beak": 30, "tail": -30, "wingL": 5 - 40j, "wingR": 5 + 40j, "footL": -15 - 9j, "footR": -15 + 9j}
MOUSE = {"snout": 30, "earL": 20 - 6j, "earR": 20 + 6j, "tailbase": -30}


def labels_of(points, parts=PARTS):
    frames = [
        LabelledFrame(pixels=render([]), points=as_xy(own), video=None, frame=None, name=f"img{n}")
        for n, own in enumerate(points)
    ]
    animals = tuple("ab"[: points.shape[1]])
    names = tuple(f"{animal}_{part}" for animal in animals for part in parts)
    return LabelledFrames(parts=parts, individuals=animals, names=names, frames=tuple(frames))


def turning(shape):
    """One animal in ten frames, (10, 1, P), as a hand would label it."""
    noise = as_complex(np.random.default_rng(0).normal(0, 1, (10, 1, len(shape), 2)))
    return np.exp(0.6j * np.arange(10))[:, None, None] * (np.array(list(shape.values())) + noise)


def left_out(labels):
    return np.argwhere(np.isnan([frame.points[:, :, 0] for frame in labels.frames])).tolist()


def test_swapped_labels_are_named_and_left_out():
    points = turning(BIRD)
    points[2, 0, [4, 5]] = points[2, 0, [5, 4]]
    checked = without_contradictions(labels_of(points, tuple(BIRD)))
    assert checked.remarks == ("img2: a_footL, a_footR seem to be swapped, and are left out there.",)
    assert left_out(checked) == [[2, 0, 4], [2, 0, 5]]


@pytest.mark.parametrize("num_parts", [4, 6])
def test_a_bird_from_below_keeps_its_wings(num_parts):
    points = turning(BIRD)[..., :num_parts]
    points[2] = points[2].conj()
    checked = without_contradictions(labels_of(points, tuple(BIRD)[:num_parts]))
    [remark] = checked.remarks
    assert "mirror image" in remark and not left_out(checked)


def test_ears_that_have_changed_sides_are_left_out():
    points = turning(MOUSE)
    points[2, 0, [1, 2]] = points[2, 0, [2, 1]]
    assert left_out(without_contradictions(labels_of(points, tuple(MOUSE)))) == [[2, 0, 1], [2, 0, 2]]


@pytest.mark.parametrize("part", range(4))
def test_a_label_far_from_its_animal_is_left_out(part):
    points = turning(MOUSE)
    points[7, 0, part] = 120 + 140j
    assert left_out(without_contradictions(labels_of(points, tuple(MOUSE)))) == [[7, 0, part]]


def test_an_animal_that_is_nearer_to_the_camera_gets_no_remark():
    points = turning(MOUSE)
    points[7] *= 3
    assert without_contradictions(labels_of(points, tuple(MOUSE))).remarks == ()


def test_a_stray_label_is_named():
    points = walk(6)
    points[4, 0, 2] += 20
    (remark,) = without_contradictions(labels_of(points)).remarks
    assert remark.startswith("img4: check") and "a_left_foot" in remark


def test_consistent_labels_get_no_remark():
    noise = as_complex(np.random.default_rng(0).normal(0, 1, (6, 2, 4, 2)))
    assert without_contradictions(usable_labels(labels_of(walk(6) + noise))).remarks == ()


def test_two_frames_are_too_few():
    with pytest.raises(ValueError, match=r"too few labels: expected 3 frames .* got 2"):
        usable_labels(labels_of(walk(2)))


def test_a_rare_part_is_named():
    points = walk(6)
    points[1:, :, 1] = np.nan
    assert usable_labels(labels_of(points)).remarks == ("Fewer than 5 labels are seldom enough (tail).",)


def test_frames_that_an_earlier_detector_has_seen_are_not_held_out():
    labels = labels_of(walk(10))
    assert [frame.name for frame in held_out_frames(labels, 0.2, [])] == ["img2", "img7"]
    assert [frame.name for frame in held_out_frames(labels, 0.2, [f"img{n}" for n in range(9)])] == ["img9"]
    assert held_out_frames(replace(labels, frames=labels.frames[:1]), 0.2, ["img0"]) == []


def test_parts_that_are_never_labelled_together_are_refused():
    points = walk(6)
    points[:3, :, :2] = points[3:, :, 2:] = np.nan
    with pytest.raises(
        ValueError, match="no frame has labels of head, tail together with left_foot, right_foot"
    ):
        usable_labels(labels_of(points))


@pytest.mark.parametrize(
    ("videos", "seen", "expected"),
    [
        ("aaabbbcccc", [], [3, 4, 5]),
        ("aabbbbbbbb", [], [0, 1]),  # not the one with most of the labels
        ("aaabbbcccc", ["img3", "img9"], [0, 1, 2]),
    ],
)
def test_a_whole_video_is_held_out(videos, seen, expected):
    labels = labels_of(walk(10))
    frames = tuple(
        replace(frame, recording=video) for frame, video in zip(labels.frames, videos, strict=True)
    )
    held_out = held_out_frames(replace(labels, frames=frames), 0.2, seen)
    assert [frame.name for frame in held_out] == [f"img{n}" for n in expected]
