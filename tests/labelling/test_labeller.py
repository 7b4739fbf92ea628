"""Videos in, labelled clips out: where videos are cut, which points are chosen, what is written."""

import threading
from dataclasses import replace

import numpy as np
import pytest
import torch
from small_net import small_net
from toys import film, numbered, pan, teacher
from traced_graphs import noted_batches

from retracker import track
from retracker.benchmarks.protocol import NamedMethod
from retracker.data.datasets.tracks_folder import TracksFolder
from retracker.labelling import labeller
from retracker.labelling.films import Cutting, cut_film
from retracker.labelling.labeller import Agreement, Checks, Labels
from retracker.media.image import write_image

RECIPE = labeller.Recipe(
    cutting=Cutting(num_frames=6, stride=6),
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


def changed(where, edit):
    """A pan of 12 frames, a part of which is edited; it is no change of shot."""
    video = pan(12, step=6)
    video[where] = edit(video[where])
    return video


@pytest.mark.parametrize(
    ("video", "stride", "border", "times", "starts"),
    [
        (pan(15), 6, None, None, [0, 6]),  # what is left over is left out
        (pan(15), 3, None, None, [0, 3, 6, 9]),
        (pan(20), 9, None, None, [0, 9]),
        (two_shots(4), 6, None, None, [4, 10]),
        (two_shots(9), 6, None, None, [0, 9, 15]),
        (changed(np.s_[5:], lambda x: (1.6 * x).clamp(max=255).byte()), 6, None, None, [0, 6]),  # brighter
        (changed(np.s_[5:8, ..., 58:], lambda _: 30), 6, None, None, [0, 6]),  # a passing occluder
        (pan(20), 6, 8, None, [0, 8, 14]),
        (pan(20), 6, None, [0.4 * t for t in range(20)], [0, 6, 12]),
        (pan(20), 6, None, [0.4 * t + 5.0 * (t >= 8) for t in range(20)], [0, 8, 14]),  # frames missing
        (pan(20), 6, None, [0.04 * t + 0.015 * (t % 3) for t in range(20)], [0, 6, 12]),
    ],
)
def test_clips_go_over_no_cut_border_or_gap(video, stride, border, times, starts):
    frames = zip(times or [None] * len(video), video, strict=True)
    found, clips, reasons = zip(*cut_film(frames, Cutting(num_frames=6, stride=stride), border), strict=True)
    assert list(found) == starts and not any(reasons)
    assert torch.equal(torch.stack(clips[-1]), video[starts[-1] : starts[-1] + 6])


def test_points_are_chosen_in_three_frames_where_there_is_texture():
    video = pan(12)
    video[:, :, :, :40] = 90
    queries, again, other = (labeller.choose_queries(video, 60, np.random.default_rng(n)) for n in (0, 0, 1))
    assert torch.equal(queries, again) and not torch.equal(queries, other)
    births = queries[:, 0].unique().tolist()
    assert len(queries) > 50 and len(births) == 3 and births[0] == 0 and births[-1] < 11
    assert (queries[:, 1] > 35).all()  # the structure tensor reaches a few pixels over the border
    assert (queries[:, 1:] >= 0).all() and (queries[:, 1:] < torch.tensor([80, 64])).all()
    assert len(labeller.choose_queries(numbered(4, 64), 30, np.random.default_rng(0))) == 0


def test_what_moves_by_itself_stands_out_from_a_camera_that_pans():
    video = pan(6, size=(96, 96), step=2)
    for t in range(6):
        video[t, :, 30:60, 20 + 4 * t : 50 + 4 * t] = pan(1, size=(30, 30), seed=9)[0]
    motion = labeller.residual_motion(video, 1)
    assert motion[35:55, 30:48].mean() > 5 * motion[70:, 60:].mean()


@pytest.fixture
def movie(tmp_path):
    """24 frames in two shots; a clip begins at 0, 6, 12 (after the cut) and 18 (held out)."""
    return film(tmp_path / "movie.mp4", pan(12, seed=0), pan(12, seed=1) // 2)


def label(root, movie, method=None, **changes):
    teachers = [NamedMethod(name="stay", method=method or teacher())]
    labeller.Labeller(teachers, replace(RECIPE, **changes), root).label([movie], lambda: None, raise_it)


def raise_it(_path, error):
    raise error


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
    label(tmp_path / "few", movie, most_clips=2, held_out=0.0, seed=1)
    assert firsts(tmp_path / "few") == [0, 12]  # spread over the film
    assert not torch.equal(TracksFolder(str(tmp_path / "few" / "train"))[0].queries.xy, sample.queries.xy)


def contents(root):
    """Every file's bytes; of archives, which hold the time they were made at, those of their arrays."""
    for path in sorted(root.rglob("*.*")):
        parts = dict(np.load(path)).values() if path.suffix == ".npz" else [path.read_bytes()]
        yield path.relative_to(root), [bytes(part) for part in parts]


def test_a_run_that_is_killed_goes_on_and_what_is_done_is_not_done_again(tmp_path, movie):
    calls = []

    def dies(video, queries):
        calls.append(len(video))
        if len(calls) > 5:  # in the second clip
            raise SystemExit
        return teacher()(video, queries)

    label(tmp_path / "whole", movie)
    with pytest.raises(SystemExit):
        label(tmp_path / "broken", movie, dies)
    assert firsts(tmp_path / "broken") == [0]
    first = next((tmp_path / "broken" / "train").glob("*/000000.npz"))
    left = first.stat().st_mtime_ns
    label(tmp_path / "broken", movie)
    label(tmp_path / "broken", movie, dies)  # asks nobody
    assert first.stat().st_mtime_ns == left
    assert list(contents(tmp_path / "whole")) == list(contents(tmp_path / "broken"))


def test_a_gpu_labels_the_clips_of_several_films_as_a_batch(tmp_path):
    def ours(video, queries):
        track(net, video[:1], [[0, 20, 20]], image_size=32, group_size=1)
        return teacher()(video, queries)

    def peer(video, queries):
        assert threading.current_thread() is threading.main_thread()
        return teacher()(video, queries)

    def label_all(root, method):
        damaged = []
        teachers = [NamedMethod(name="a", method=method, net=lambda: net), NamedMethod(name="b", method=peer)]
        labeller.Labeller(teachers, replace(RECIPE, held_out=0.0), root).label(
            films, lambda: None, lambda path, _: damaged.append(path.name)
        )
        return damaged, list(contents(root))

    net = small_net()
    films = [
        film(tmp_path / "a.mp4", pan(6)),
        tmp_path / "gone.mp4",
        film(tmp_path / "b.mp4", pan(6, seed=1)),
    ]
    expected = label_all(tmp_path / "alone", teacher())
    with noted_batches() as sizes:
        assert label_all(tmp_path / "together", ours) == expected
    assert max(sizes) == 2 and expected[0] == ["gone.mp4"]
    assert len(list(tmp_path.glob("together/films/*"))) == 2


def test_why_a_clip_was_not_kept_is_written_down(tmp_path):
    still = pan(1).expand(6, -1, -1, -1)
    dull = film(tmp_path / "dull.mp4", torch.zeros(12, 3, 64, 80, dtype=torch.uint8), still, pan(6, seed=2))
    label(tmp_path / "out", dull, teacher(seen=lambda query, s: s == query[0]), held_out=0.0)
    records = [labeller.read_json(path) for path in sorted(tmp_path.glob("out/train/*/*.json"))]
    assert [record["outcome"] for record in records] == ["blank", "blank", "static", "too few points"]
    last = records[-1]
    assert last["kept points"] == 0
    assert last["places"]["no way back"] + last["places"]["unseen"] == 6 * last["points"]


def test_a_damaged_film_keeps_the_clips_before_the_damage_and_is_not_done(tmp_path):
    for t, frame in enumerate(pan(16)):
        write_image(tmp_path / "frames" / f"{t}.png", frame)
    (tmp_path / "frames" / "9.png").write_bytes(b"no picture")
    with pytest.raises(ValueError, match=r"9\.png"):
        label(tmp_path / "out", tmp_path / "frames")
    assert firsts(tmp_path / "out") == [0] and not (tmp_path / "out" / "films").exists()


def test_a_film_is_known_by_its_content_and_labels_by_their_settings(tmp_path, movie):
    copy, other = film(tmp_path / "a" / "movie.mp4", pan(6)), film(tmp_path / "b" / "movie.mp4", pan(6))
    copy.write_bytes(movie.read_bytes())
    assert labeller.folder_name(movie) == labeller.folder_name(copy) != labeller.folder_name(other)
    label(tmp_path / "out", other)
    with pytest.raises(ValueError, match="holds labels made with points=12, not 24"):
        label(tmp_path / "out", other, points=24)


def test_a_stored_clip_is_smaller_even_and_its_labels_move_with_it():
    video, known = pan(2, size=(101, 203)), torch.ones(2, 1, dtype=torch.bool)
    tracks = torch.tensor([[[101.5, 50.5]], [[203.0, 101.0]]])
    labels = Labels(tracks=tracks, visible=known, labelled=known, located=known)
    small, moved = labeller.shrink_clip(video, labels, 72)
    assert small.shape[-2:] == (50, 102)  # half of it
    torch.testing.assert_close(moved.tracks[:, 0], torch.tensor([[51.0, 25.0], [102.0, 50.0]]))
    assert labeller.shrink_clip(video, labels, 500) == (video, labels)
