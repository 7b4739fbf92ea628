"""Frames that a person marked as showing no animal teach the background, and are no labelled frames."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from beetles import parts_at, render, walk

from retracker import Label, StoredVideo
from retracker.detection.body import CropLimits, learn_body
from retracker.detection.labels.frames import LabelledFrame
from retracker.detection.labels.reading import read_labelled_frames
from retracker.detection.views import Example, Views, ViewSettings
from retracker.media.video_writer import write_video

BODY = learn_body(walk(6).reshape(-1, 4), 128, CropLimits(max_pixels=45000, min_length=64, margin=0.3))
PLAIN = ViewSettings(
    by_hand=1, wide=0, empty=0, covered=0, shift=0, rotation=0, zoom=0, shear=0, arc=0, ripple=0
)


def project(path, labelled, negative):
    """A project of SLEAP with these frames of a video beside it, whose frames all differ."""
    sleap = pytest.importorskip("sleap_io", reason="pip install sleap-io")
    greys = 40 * torch.arange(6, dtype=torch.uint8)
    write_video(path.with_name("clip.mp4"), greys[:, None, None, None].expand(6, 3, 48, 64), fps=8)
    video, skeleton = sleap.Video("clip.mp4", open_backend=False), sleap.Skeleton(["nose"])
    frames = [
        sleap.LabeledFrame(video, t, [sleap.Instance.from_numpy(np.ones((1, 2)), skeleton)]) for t in labelled
    ]
    frames += [sleap.LabeledFrame(video, t, [], is_negative=True) for t in negative]
    sleap.save_slp(sleap.Labels(frames, skeletons=[skeleton]), str(path), verbose=False)
    return path


def numbers(read):
    return [frame.frame for frame in read.frames], [frame.frame for frame in read.empty_frames]


def test_negative_frames_are_kept_apart_from_the_labelled_ones(tmp_path):
    assert numbers(read_labelled_frames([project(tmp_path / "a.slp", [0, 2], [4, 5])])) == ([0, 2], [4, 5])


def test_a_frame_that_another_source_labels_is_not_empty(tmp_path):
    read = read_labelled_frames(
        [project(tmp_path / "a.slp", [0, 2], []), project(tmp_path / "b.slp", [], [2, 5])]
    )
    assert numbers(read) == ([0, 2], [5])
    assert any("marked as empty" in remark and "frame 2" in remark for remark in read.remarks)


def test_a_guess_does_not_fill_a_frame_that_is_marked_as_empty(tmp_path):
    marked = project(tmp_path / "a.slp", [0], [4])
    guess = Label("nose", 4, 9, 9, "", video=StoredVideo.of(tmp_path / "clip.mp4"), is_guess=True)
    assert numbers(read_labelled_frames([marked, [guess]])) == ([0], [4])


@pytest.mark.parametrize("count", [1, 2])
def test_negative_frames_alone_are_refused(tmp_path, count):
    with pytest.raises(ValueError, match="no labelled frame"):
        read_labelled_frames([project(tmp_path / "a.slp", [], [4])] * count)


@pytest.mark.parametrize("kind", ["wide", "empty"])
def test_views_of_an_empty_frame_teach_that_nothing_is_there(kind):
    animal = parts_at([80 + 60j], [1.0])
    example = Example(image=render(animal), points=animal, name="beetle")
    hand = LabelledFrame(
        pixels=example.image * 0, points=np.zeros((0, 0, 2)), video=None, frame=None, name="hand"
    )
    views = Views([example], BODY, replace(PLAIN, **{kind: 1}), [], [hand])
    samples = [views.draw(np.random.default_rng(seed)) for seed in range(20)]
    of_hand = [sample for sample in samples if sample.name == "hand"]
    assert 0 < len(of_hand) < len(samples)
    assert all(sample.labelled.any() and not sample.visible.any() for sample in of_hand)
