"""Films in, labelled clips out: where films are cut, which points are chosen, what is written."""

from dataclasses import replace

import numpy as np
import pytest
import torch

from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.labelling.agreement import Agreement, Checks, Labels
from retracker.labelling.films import Cutting, LabelFolder, as_film, cut_film
from retracker.labelling.labeller import Labeller, Recipe, choose_queries, residual_motion, shrink_clip
from retracker.media.image import write_image
from tests.labelling.toys import blank, film, pan, stays, teacher, texture

CUTTING = Cutting(num_frames=6, stride=6)
RECIPE = Recipe(
    cutting=CUTTING,
    points=12,
    most_clips=None,
    max_size=1000,
    size=1000,
    least_points=1,
    held_out=0.25,
    checks=Checks(cycle_px=2.0, confidence=0.5, attempts=2),
    agreement=Agreement(agree_px=1.0, quorum=1, least_frames=2),
    seed=0,
)


def two_shots(at):
    return torch.cat([pan(at, seed=0), pan(14, seed=1).flip(1) // 2])


def changed(start, stop, edit):
    """A pan of 12 frames, some of which are edited; it is no change of shot."""
    video = pan(12, step=6)
    edit(video[start:stop])
    return video


def brighter(frames):
    frames[:] = (frames.float() * 1.6).clamp(max=255).to(torch.uint8)


def passed_by(frames):  # by something close to the camera
    frames[:, :, :, 58:] = 30


STEADY = [0.4 * t for t in range(20)]


@pytest.mark.parametrize(
    ("video", "stride", "border", "times", "starts"),
    [
        (pan(15), 6, None, None, [0, 6]),  # what is left over is left out
        (pan(15), 3, None, None, [0, 3, 6, 9]),
        (pan(20), 9, None, None, [0, 9]),
        (two_shots(4), 6, None, None, [4, 10]),
        (two_shots(9), 6, None, None, [0, 9, 15]),
        (changed(5, 12, brighter), 6, None, None, [0, 6]),
        (changed(5, 8, passed_by), 6, None, None, [0, 6]),
        (pan(20), 6, 8, None, [0, 8, 14]),
        (pan(20), 6, None, STEADY, [0, 6, 12]),
        (
            pan(20),
            6,
            None,
            [time + 5.0 * (t >= 8) for t, time in enumerate(STEADY)],
            [0, 8, 14],
        ),  # frames missing
        (pan(20), 6, None, [0.04 * t + 0.015 * (t % 3) for t in range(20)], [0, 6, 12]),
    ],
)
def test_clips_go_over_no_cut_border_or_gap(video, stride, border, times, starts):
    frames = zip(times or [None] * len(video), video, strict=True)
    clips = list(cut_film(frames, replace(CUTTING, stride=stride), frozenset({border} - {None})))
    assert [clip.first for clip in clips] == starts and {clip.skip_reason for clip in clips} == {""}
    assert torch.equal(torch.stack(clips[-1].frames), video[starts[-1] : starts[-1] + 6])


def test_points_are_chosen_in_three_frames_where_there_is_texture():
    video = pan(12)
    video[:, :, :, :40] = 90
    queries, again, other = (choose_queries(video, 60, np.random.default_rng(seed)) for seed in (0, 0, 1))
    assert torch.equal(queries, again) and not torch.equal(queries, other)
    births = queries[:, 0].unique().tolist()
    assert len(queries) > 50 and len(births) == 3 and births[0] == 0 and births[-1] < 11
    assert (queries[:, 1] > 35).all()  # the structure tensor reaches a few pixels over the border
    assert (queries[:, 1:] >= 0).all() and (queries[:, 1:] < torch.tensor([80, 64])).all()
    assert len(choose_queries(blank(4, 64), 30, np.random.default_rng(0))) == 0


def test_what_moves_by_itself_stands_out_from_a_camera_that_pans():
    video = pan(6, size=(96, 96), step=2)
    walker = torch.from_numpy(texture(30, 30, seed=9)).permute(2, 0, 1)
    for t in range(6):
        video[t, :, 30:60, 20 + 4 * t : 50 + 4 * t] = walker
    motion = residual_motion(video, 1)
    assert motion[35:55, 30:48].mean() > 5 * motion[70:, 60:].mean()


@pytest.fixture
def movie(tmp_path):
    """24 frames in two shots; a clip begins at 0, 6, 12 (after the cut) and 18 (held out)."""
    return film(tmp_path / "movie.mp4", pan(12, seed=0), pan(12, seed=1) // 2)


def label(root, movie, method=None, recipe=RECIPE):
    folder = LabelFolder(root, {"recipe": 1})
    Labeller({"stay": method or teacher(stays)}, recipe, folder).label(as_film(movie), lambda: None)
    return folder


def firsts(root, part="train"):
    return [int(path.stem) for path in sorted((root / part).glob("*/*.npz"))]


def test_clips_are_what_tracks_folder_reads_and_the_end_is_held_out(tmp_path, movie):
    label(tmp_path / "out", movie)
    assert firsts(tmp_path / "out") == [0, 6, 12] and firsts(tmp_path / "out", "held_out") == [18]
    clips = TracksFolder(str(tmp_path / "out" / "train"))
    sample = clips[0]
    assert sample.video.shape == (6, 3, 64, 80) and sample.visible.all() and sample.located.all()
    assert (sample.video.float().mean(1) - pan(12)[:6].float().mean(1)).abs().mean() < 8  # compressed twice
    assert clips.scene(0) == clips.scene(2)  # one film
    label(tmp_path / "few", movie, recipe=replace(RECIPE, most_clips=2, held_out=0.0, seed=1))
    assert firsts(tmp_path / "few") == [0, 12]  # spread over the film
    assert not torch.equal(TracksFolder(str(tmp_path / "few" / "train"))[0].queries.xy, sample.queries.xy)


class Killed(Exception):
    """What nobody is prepared for."""


def test_a_run_that_is_killed_goes_on_and_what_is_done_is_not_done_again(tmp_path, movie):
    calls = []

    def dies(video, queries):
        calls.append(len(video))
        if len(calls) > 5:  # in the second clip
            raise Killed
        return teacher(stays)(video, queries)

    label(tmp_path / "whole", movie)
    with pytest.raises(Killed):
        label(tmp_path / "broken", movie, dies)
    assert firsts(tmp_path / "broken") == [0]
    first = next((tmp_path / "broken" / "train").glob("*/000000.npz"))
    left = first.stat().st_mtime_ns
    label(tmp_path / "broken", movie)
    label(tmp_path / "broken", movie, dies)  # asks nobody
    assert first.stat().st_mtime_ns == left
    files = sorted(path.relative_to(tmp_path / "whole") for path in (tmp_path / "whole").rglob("*.*"))
    assert files == sorted(p.relative_to(tmp_path / "broken") for p in (tmp_path / "broken").rglob("*.*"))
    for name in files:
        one, other = tmp_path / "whole" / name, tmp_path / "broken" / name
        if name.suffix != ".npz":  # archives hold the time they were made at
            assert one.read_bytes() == other.read_bytes()
            continue
        with np.load(one) as whole, np.load(other) as resumed:
            assert all(np.array_equal(whole[array], resumed[array]) for array in whole.files)


def test_why_a_clip_was_not_kept_is_written_down(tmp_path):
    still = pan(1).expand(6, -1, -1, -1)
    dull = film(tmp_path / "dull.mp4", torch.zeros(12, 3, 64, 80, dtype=torch.uint8), still, pan(6, seed=2))
    blind = teacher(stays, seen=lambda query, s: s == query[0])
    records = label(tmp_path / "out", dull, blind, replace(RECIPE, held_out=0.0)).records("train")
    assert [record["outcome"] for record in records] == ["blank", "blank", "static", "too few points"]
    assert records[-1]["kept points"] == 0
    places = records[-1]["places"]
    assert places["no way back"] + places["unseen"] == 6 * records[-1]["points"]


def test_a_damaged_film_keeps_the_clips_before_the_damage_and_is_not_done(tmp_path):
    for t, frame in enumerate(pan(16)):
        write_image(tmp_path / "frames" / f"{t}.png", frame)
    (tmp_path / "frames" / "9.png").write_bytes(b"no picture")
    with pytest.raises(ValueError, match=r"9\.png"):
        label(tmp_path / "out", tmp_path / "frames")
    assert firsts(tmp_path / "out") == [0] and not (tmp_path / "out" / "films").exists()


def test_a_film_is_known_by_its_content_and_labels_by_their_settings(tmp_path, movie):
    (tmp_path / "copy").mkdir()
    (tmp_path / "copy" / "movie.mp4").write_bytes(movie.read_bytes())
    other = film(tmp_path / "other.mp4", pan(6, seed=5))
    assert as_film(tmp_path / "copy" / "movie.mp4").name == as_film(movie).name
    assert as_film(other).seed != as_film(movie).seed
    for _ in range(2):
        LabelFolder(tmp_path / "out", {"teachers": "tiny", "points": 12})
    with pytest.raises(ValueError, match="holds labels made with points=12, not 24"):
        LabelFolder(tmp_path / "out", {"teachers": "tiny", "points": 24})


def test_a_stored_clip_is_smaller_even_and_its_labels_move_with_it():
    video, known = pan(2, size=(101, 203)), torch.ones(2, 1, dtype=torch.bool)
    tracks = torch.tensor([[[101.5, 50.5]], [[203.0, 101.0]]])
    labels = Labels(tracks=tracks, visible=known, labelled=known, located=known)
    small, moved = shrink_clip(video, labels, 72)
    assert small.shape[-2:] == (50, 102)  # half of it
    torch.testing.assert_close(moved.tracks[:, 0], torch.tensor([[51.0, 25.0], [102.0, 50.0]]))
    assert shrink_clip(video, labels, 500) == (video, labels)


def test_settings_that_make_no_sense_are_refused(tmp_path):
    rule = replace(RECIPE, agreement=replace(RECIPE.agreement, quorum=2))
    with pytest.raises(ValueError, match="2 teachers cannot agree where there are 1"):
        Labeller({"stay": teacher(stays)}, rule, LabelFolder(tmp_path, {}))
    with pytest.raises(ValueError, match="at least 2 frames"):
        Cutting(num_frames=1, stride=1)
