"""What an inspection says of a data set is what is in it."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from layouts import tracks_folder
from layouts.truth import rendered
from pair_layouts import megadepth, still, true_flow

from retracker.data.datasets.synthetic import Synthetic
from retracker.data.inspection import (
    MOST_VALUES,
    PAIR_POINTS,
    DatasetPart,
    census_of,
    inspect,
    kind_of,
    parts_of,
    statistics_of,
    stratified_indices,
    summary_of,
)
from retracker.data.recordings import labelled_clip


@pytest.fixture
def clips(tmp_path):
    tracks_folder.write(tmp_path, [rendered(seed) for seed in (11, 12)])
    return tracks_folder.LAYOUT.open(tmp_path)


def nothing():
    """No progress is shown."""


def read(dataset, indices=(0, 1)):
    return inspect(dataset, list(indices), 3, np.random.default_rng(0), nothing, whole=True)


def hand_made(tracks, visible, width=40, height=20):
    """A clip of T x N labels on a black video."""
    tracks, visible = torch.tensor(tracks).float(), torch.tensor(visible).bool()
    video = torch.zeros(len(tracks), 3, height, width, dtype=torch.uint8)
    return labelled_clip(video, tracks, visible, name="hand/made")


def test_names_are_counted_and_a_recording_without_frames_is_missing(clips, monkeypatch):
    calls = []
    census = census_of(clips, lambda: calls.append(1))
    assert (census.items, census.scenes, census.frames, census.faults) == (2, 1, 16, ()) and len(calls) == 2
    monkeypatch.setattr(type(clips), "num_frames", lambda _, index: 8 * index)
    census = census_of(clips, nothing)
    assert [(fault.index, fault.missing) for fault in census.faults] == [(0, True)] and census.frames == 8
    assert "no frames" in census.faults[0].reason
    endless = Synthetic(length=10**9, difficulty="easy", num_frames=2, num_points=3, size=32, seed=0)
    census = census_of(endless, nothing)
    assert (census.items, census.scenes, census.frames) == (10**9, None, None)
    assert read(endless, [5]).sound == (DatasetPart(index=5),)


def test_recordings_are_read_whole_or_in_part(clips):
    findings = read(clips)
    assert [part.frames for part in findings.sound] == [range(0, 3), range(3, 6), range(6, 8)] * 2
    assert [clip.num_frames for clip in findings.clips] == [3, 3, 2] * 2 and findings.seconds > 0
    for num_frames, starts in ((3, {0, 1, 2, 3, 4, 5}), (99, {0})):
        drawn = [next(parts_of(clips, 0, num_frames, np.random.default_rng(n))).frames for n in range(40)]
        assert {frames.start for frames in drawn} == starts
        assert {len(frames) for frames in drawn} == {min(num_frames, 8)}


def test_missing_broken_and_unusable_files_are_told_apart(clips, tmp_path):
    with np.load(tmp_path / "clip0.npz") as file:
        tracks, visible = file["tracks"], file["visible"]
    visible[:3] = False
    np.savez(tmp_path / "clip0.npz", tracks=tracks, visible=visible)
    (tmp_path / "clip0" / "006.png").write_bytes(b"nonsense")
    (tmp_path / "clip1.npz").unlink()
    findings = read(clips)
    assert [(fault.index, fault.missing) for fault in findings.faults] == [(0, False), (1, True)]
    assert "006.png" in findings.faults[0].reason and "clip1.npz" in findings.faults[1].reason
    assert [fault.index for fault in findings.unusable] == [0]
    assert [part.frames for part in findings.sound] == [range(3, 6)]  # what came before the fault


def test_pairs_are_read_as_two_frames_with_random_points_in_the_first(tmp_path):
    layout = megadepth.LAYOUT
    layout.write(tmp_path, [still(seed) for seed in (11, 12)])
    pairs = layout.open(tmp_path, 96)
    census, findings = census_of(pairs, nothing), read(pairs)
    assert (census.items, census.scenes, census.frames) == (2, 2, None) and kind_of(pairs) == "pair"
    assert [(clip.num_frames, clip.num_points) for clip in findings.clips] == [(2, PAIR_POINTS)] * 2
    overlap = [true_flow(still(seed)).valid.float().mean().item() for seed in (11, 12)]
    found = [clip.last_visible_share for clip in findings.clips]
    assert found == pytest.approx(overlap, abs=0.1)  # of so many points, and none at a depth edge


@pytest.mark.parametrize(("count", "most"), [(7, 50), (50, 50), (1000, 50), (51, 50)])
def test_a_spread_selection_reaches_from_the_beginning_to_the_end(count, most):
    chosen = stratified_indices(count, most, np.random.default_rng(0))
    assert chosen == sorted(set(chosen)) and len(chosen) == min(count, most)
    assert chosen[0] < max(1, count / most) and count - 1 - chosen[-1] <= count / most


def test_statistics_are_those_counted_by_hand():
    # One point moves by 3, 4, 3 px and is always seen; one is hidden for two frames; the third is seen once.
    first, second = [[1, 1], [4, 1], [4, 5], [7, 5]], [[5, 5], [5, 6], [5, 7], [5, 8]]
    tracks = [[one, two, [9, 9]] for one, two in zip(first, second, strict=True)]
    clip = statistics_of(hand_made(tracks, [[1, 1, 0], [1, 0, 0], [1, 0, 1], [1, 1, 0]]))
    assert (clip.motion.tolist(), clip.seen.tolist(), clip.hidden.tolist()) == ([3, 4, 3], [4, 2, 1], [2])
    numbers = summary_of([clip])
    for name, expected in {
        "visible_share": 7 / 12,
        "labelled_share": 1,
        "located_share": 1,
        "hidden_runs_per_point": 1 / 3,
        "points": 3,
    }.items():
        assert numbers[name] == pytest.approx(expected)
    medians = {"last_visible_share": 2 / 3, "motion_px": 3, "motion_per_width": 3 / 40, "hidden_frames": 2}
    assert {name: numbers[name]["median"] for name in medians} == pytest.approx(medians)
    single = summary_of([statistics_of(hand_made([[[1, 1]]], [[1]]))])
    for name in ("motion_px", "hidden_frames", "colour_change", "chance_colour_change"):
        assert single[name] == {"median": None, "p95": None}
    many = statistics_of(hand_made((torch.rand(2, 5000, 2) * 19).tolist(), [[1] * 5000] * 2))
    assert many.num_points == 5000 and len(many.motion) == len(many.seen) == MOST_VALUES


def test_colours_tell_labels_of_other_frames(clips):
    clip = clips[0]
    swapped = replace(clip, tracks=clip.tracks.flip(-1))
    right, wrong = (summary_of([statistics_of(c)]) for c in (clip, swapped))
    assert right["colour_change"]["median"] < 0.2 * right["chance_colour_change"]["median"]
    assert wrong["colour_change"]["median"] > 2 * right["colour_change"]["median"]
