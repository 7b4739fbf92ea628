"""``retracker track`` with points that are given in several frames, and with too many points."""

from unittest.mock import Mock

import numpy as np
import torch

from retracker import TrackResult, read_tracks
from retracker.media.sources import Window
from retracker.study.batch.checking import summary
from retracker.tracking import passes
from retracker.tracking.way_back import WayBack

TABLE = "t,x,y,name\n1,5,6,nose\n1,30,40,tail\n3,8.5,7,nose\n"


def test_rows_of_one_name_are_one_point_and_keep_the_videos_frame_numbers(folder, run, capsys):
    (folder / "q.csv").write_text(TABLE)
    assert run("track clip.mp4 --queries q.csv --start 1 --stride 2 --end 4 --save npz --out a") == 0
    result = read_tracks("a/clip_tracks.npz")
    assert result.names == ("nose", "tail")
    assert result.keyframes.tolist() == [[0, 1, 5, 6], [1, 1, 30, 40], [0, 3, 8.5, 7]]
    assert result.tracks[:, 0].tolist() == [[5, 6], [8.5, 7]]
    assert "3 queries are the keyframes of 2 points" in capsys.readouterr().out


def test_an_earlier_result_gives_its_keyframes_again(folder, run):
    (folder / "q.csv").write_text(TABLE)
    assert run("track clip.mp4 --queries q.csv --end 4 --save npz --out a") == 0
    assert run("track clip.mp4 --queries a/clip_tracks.npz --names same,same --end 4 --save npz --out b") == 0
    first, second = (read_tracks(f"{out}/clip_tracks.npz") for out in "ab")
    assert torch.equal(first.tracks, second.tracks)
    assert second.names == ("same", "same")


def test_the_points_of_an_earlier_result_stay_apart_whatever_their_names(run):
    assert run("track clip.mp4 --points 0,5,6;2,30,40 --end 3 --save npz --out a") == 0
    assert run("track clip.mp4 --queries a/clip_tracks.npz --names fish,fish --end 3 --save npz --out b") == 0
    assert read_tracks("b/clip_tracks.npz").tracks.shape == (3, 2, 2)


def test_named_points_keep_a_distance_on_request(run):
    line = "track clip.mp4 --points 0,5,6;0,6,6 --end 3 --visible-threshold 0 --save npz --min-distance 500"
    assert run(line) == 2
    assert run(f"{line} --names a,b --out a") == 0
    assert read_tracks("a/clip_tracks.npz").visible.sum(1).tolist() == [2, 1, 1]


def test_a_check_changes_only_the_confidence_and_knows_the_frames_of_a_window(run, capsys):
    line = "track clip.mp4 --points 1,20,30;3,30,40 --start 1 --stride 2 --visible-threshold 0 --save npz"
    assert run(f"{line} --out a") == run(f"{line} --check --out b") == 0
    plain, checked = (read_tracks(f"{folder}/clip_tracks.npz") for folder in "ab")
    assert "lead back to their queries" in capsys.readouterr().out
    assert checked.tracks.equal(plain.tracks)
    assert ((checked.confidence == plain.confidence) | (checked.confidence == 0.5)).all()
    assert checked.confidence[[0, 1], [0, 1]].tolist() == [1, 1]


def test_a_check_that_fails_does_not_cost_the_tracks(run, capsys, monkeypatch):
    monkeypatch.setattr(WayBack, "probe", Mock(side_effect=MemoryError))
    assert run("track clip.mp4 --points 0,20,30 --check --save npz --out a") == 2
    assert "the tracks are unchecked (out of memory)" in capsys.readouterr().err
    assert read_tracks("a/clip_tracks.npz").visible[0].all()


def test_a_check_names_the_points_in_doubt_and_their_first_such_frames():
    visible = torch.ones(4, 3, dtype=torch.bool)
    result = TrackResult(
        tracks=torch.zeros(4, 3, 2), visible=visible, confidence=visible.float(), names=("nose", "", "paw")
    )
    confirmed = torch.arange(4)[:, None] < torch.tensor([4, 3, 1])
    head, *places = summary(result, confirmed, Window(start=10, stride=2)).splitlines()
    assert "4 of 12 visible positions" in head
    assert places == ["  paw: 3, the first in frame 12", "  point 1: 1, the first in frame 16"]


def test_a_camera_cannot_be_checked(run, capsys):
    assert run("track 0 --check") == 2
    assert "--check: is for recordings" in capsys.readouterr().err


def test_a_grid_that_cannot_fit_is_refused_in_one_line(run, capsys):
    assert run("track clip.mp4 --grid 1000000") == 2
    [line] = capsys.readouterr().err.splitlines()
    assert "1,000,000,000,000 points in" in line and "GB of memory" in line


def test_points_that_could_be_tracked_but_not_drawn_are_refused_beforehand(run, capsys, monkeypatch):
    monkeypatch.setattr(passes, "MANY_POINTS", 3)
    monkeypatch.setattr("retracker.study.batch.points.DRAWING_BYTES", 10**15)
    assert run("track clip.mp4 --grid 2") == 2
    assert "--save npz" in capsys.readouterr().err


def test_many_points_are_announced_with_their_time(run, capsys, monkeypatch):
    monkeypatch.setattr(passes, "MANY_POINTS", 3)
    assert run("track clip.mp4 --grid 2 --points-per-chunk 3 --end 2 --save npz") == 0
    assert capsys.readouterr().out.startswith("4 points, in 2 passes of 3: about ")


def test_the_skeleton_of_the_queries_reaches_the_result_also_under_other_names(run):
    np.savez("q.npz", queries=[[0, 5, 6], [0, 30, 40]], names=["nose", "tail"], edges=[["nose", "tail"]])
    assert run("track clip.mp4 --queries q.npz --end 2 --save npz --out a") == 0
    assert run("track clip.mp4 --queries a/clip_tracks.npz --names a,b --end 2 --save npz --out b") == 0
    edges = [read_tracks(f"{out}/clip_tracks.npz").edges for out in "ab"]
    assert edges == [(("nose", "tail"),), (("a", "b"),)]
