"""Tracking from the page: the same tracks as from Python, and corrections that touch nothing else."""

import shutil
import time
from dataclasses import replace
from pathlib import Path
from threading import Event

import numpy as np
import pytest
import torch

from retracker.demo.files import FORMATS, write_download
from retracker.demo.points import UserError
from retracker.demo.session import Job, Session, open_clip
from retracker.demo.worker import Worker
from retracker.inference.tracking import track
from retracker.media.track_files import read_tracks
from retracker.media.video import VideoWriter, iterate_timed, probe, read_video, write_video

NUM_FRAMES = 6  # of the clip
CLICKS = [[40.5, 30.25], [100.0, 60.0]]
WHOLE = list(range(NUM_FRAMES))
ARRAYS = ("tracks", "visible", "confidence")


def known(result, n):
    """The frames in which point ``n`` is known."""
    return (result.confidence[:, n] > 0).nonzero()[:, 0].tolist()


def test_tracks_are_those_of_python_to_the_bit(page, net, clip, tmp_path):
    page.ask("POST", "/points", {"t": 2, "points": CLICKS})
    page.ask("POST", "/points", {"t": 0, "grid": 2})
    progress = page.track()
    assert (progress["condition"], progress["done"], progress["total"]) == ("done", NUM_FRAMES, NUM_FRAMES)
    found = read_tracks(page.download("npz", tmp_path))
    grid = [[0, 32, 24], [0, 96, 24], [0, 32, 72], [0, 96, 72]]
    queries = torch.tensor([[2, *xy] for xy in CLICKS] + grid, dtype=torch.float64)
    expected = track(net, clip, queries)
    born = torch.arange(NUM_FRAMES)[:, None] >= queries[:, 0]
    assert torch.equal(found.tracks[born], expected.tracks[born])
    assert torch.equal(found.visible, expected.visible)
    assert torch.equal(found.confidence, expected.confidence)
    assert torch.equal(found.tracks[1, 0], torch.tensor(CLICKS[0]))  # before its birth a point is its query
    assert torch.equal(found.queries, queries)


def test_backwards_too_is_what_python_calls_backward(page, net, clip, tmp_path):
    page.ask("POST", "/points", {"t": 3, "points": CLICKS})
    assert page.track(backward=True)["total"] == (NUM_FRAMES - 3) + 4
    found = read_tracks(page.download("npz", tmp_path))
    expected = track(net, clip, [[3, *xy] for xy in CLICKS], backward=True)
    for name in ARRAYS:
        assert torch.equal(getattr(found, name), getattr(expected, name)), name


@pytest.mark.parametrize("t", [1, 10])
def test_points_are_hidden_behind_a_cut_as_from_python(t, net, clip, tmp_path):
    video, path = read_video(clip)[0], tmp_path / "cut.mp4"
    write_video(path, torch.cat([video, (255 - video.flip(-1, -2)) // 2]), fps=8)
    session, worker = Session(open_clip(path, path.name), tmp_path), Worker(net, None)
    session.add(t, CLICKS)
    worker.start(session, backward=True)
    session.job.future.result()
    worker.close()
    expected = track(net, path, [[t, *xy] for xy in CLICKS], backward=True)
    assert session.job.cuts == {NUM_FRAMES} and not expected.visible.all()
    assert [point.visible.tolist() for point in session.points.values()] == expected.visible.T.tolist()


def test_a_correction_changes_this_point_from_there_on_and_nothing_else(page, net, clip, tmp_path):
    page.ask("POST", "/points", {"t": 1, "points": [*CLICKS, [70.0, 20.0]]})
    page.track()
    before, place = read_tracks(page.download("npz", tmp_path)), [90.0, 40.0]
    [changed] = page.ask("PUT", "/points/2", {"t": 4, "xy": place})["changed"]
    assert (changed["id"], changed["t"]) == (2, [1, 2, 3, 4])
    assert changed["anchors"] == [[1, *CLICKS[1]], [4, *place]]
    assert page.track()["total"] == NUM_FRAMES - 4  # no frame before is looked at again
    after, fresh = read_tracks(page.download("npz", tmp_path)), track(net, clip, [[4, *place]])
    for name in ARRAYS:
        old, new = getattr(before, name), getattr(after, name)
        assert torch.equal(old[:, [0, 2]], new[:, [0, 2]]) and torch.equal(old[:4, 1], new[:4, 1]), name
        assert torch.equal(getattr(fresh, name)[4:, 0], new[4:, 1]), name


@pytest.mark.parametrize(
    ("corrections", "left"),  # frames put right one after another, and those that are known after the last
    [
        ([3], [0, 1, 2, 3]),
        ([4, 2], [0, 1, 2, 4, 5]),
        ([4, 2, 4], [0, 1, 2, 3, 4]),
        ([2, 4, 0], [0, 2, 3, 4, 5]),
    ],
)
def test_a_correction_is_forgotten_only_for_another_in_its_frame(page, corrections, left):
    page.ask("POST", "/points", {"t": 0, "points": CLICKS[:1]})
    for n, t in enumerate(corrections):
        page.track()
        [point] = page.ask("PUT", "/points/1", {"t": t, "xy": [50.0 + n, 60.0]})["changed"]
    places = {0: CLICKS[0]} | {t: [50.0 + n, 60.0] for n, t in enumerate(corrections)}
    assert point["anchors"] == [[t, *places[t]] for t in sorted(places)] and point["t"] == left


def test_a_point_put_right_before_its_birth_is_born_there_and_goes_through_both_places(page):
    page.ask("POST", "/points", {"t": 3, "points": CLICKS[:1]})
    [moved] = page.ask("PUT", "/points/1", {"t": 3, "xy": [5.0, 6.0]})["changed"]
    assert (moved["anchors"], moved["t"]) == ([[3, 5.0, 6.0]], [3])
    page.track(backward=True)
    [earlier] = page.ask("PUT", "/points/1", {"t": 1, "xy": [7.0, 8.0]})["changed"]
    assert (earlier["anchors"], earlier["t"]) == ([[1, 7.0, 8.0], [3, 5.0, 6.0]], [1, 3, 4, 5])
    page.ask("POST", "/points", {"t": 4, "points": CLICKS[1:]})  # only what is new is tracked
    found = page.track()["found"]
    assert {frame["t"]: frame["ids"] for frame in found} == {1: [1], 2: [1], 3: [], 4: [2], 5: [2]}
    assert "nothing to track" in page.ask("POST", "/track", {}, status=409)["error"]


def test_undo_and_redo_change_nothing_that_was_tracked_since(page):
    page.ask("POST", "/points", {"t": 0, "points": CLICKS[:1]})
    page.ask("POST", "/points", {"t": 0, "grid": 3})
    page.track()
    undone = page.ask("POST", "/undo")
    assert (undone["order"], undone["changed"]) == ([1], [])
    assert page.ask("GET")["changed"][0]["t"] == WHOLE
    page.ask("PUT", "/points/1", {"t": 4, "xy": [1.0, 2.0]})
    page.track()
    page.ask("DELETE", "/points")
    assert [page.ask("POST", "/undo")["order"] for _ in range(3)] == [[1], [1], []]
    assert "nothing to undo" in page.ask("POST", "/undo", status=409)["error"]
    assert page.ask("POST", "/redo")["order"] == [1]
    [corrected] = page.ask("POST", "/redo")["changed"]
    assert (corrected["t"], corrected["anchors"][1]) == (WHOLE, [4, 1.0, 2.0])
    page.ask("DELETE", "/points/1")  # a new change leaves nothing to make again
    assert "nothing to redo" in page.ask("POST", "/redo", status=409)["error"]


def test_names_and_the_chosen_frames_are_undone_like_points(page):
    page.ask("POST", "/points", {"t": 0, "points": CLICKS})
    page.ask("PUT", "/points/1/name", {"name": "  left\n knee "})
    page.track()
    assert (
        "already a point left knee" in page.ask("PUT", "/points/2/name", {"name": "left knee"}, 409)["error"]
    )
    page.ask("PUT", "/span", {"first": 2, "last": 3})
    assert page.ask("POST", "/undo")["span"] == [0, 5]
    [nameless] = page.ask("POST", "/undo")["changed"]
    assert (nameless["name"], nameless["t"]) == ("", WHOLE)  # what was tracked stays
    [named] = page.ask("POST", "/redo")["changed"]
    assert (named["name"], named["t"]) == ("left knee", WHOLE)


@pytest.mark.parametrize(
    ("span", "backward", "left"),  # of a point put into frame 3
    [
        ((1, 4), False, [3, 4]),
        ((1, 4), True, [1, 2, 3, 4]),
        ((4, 4), False, [3, 4]),
        ((0, 1), True, [0, 1, 2, 3]),
        ((0, 1), False, [3]),
    ],
)
def test_a_point_is_tracked_from_its_place_through_the_chosen_frames(page, span, backward, left):
    page.ask("POST", "/points", {"t": 3, "points": CLICKS[:1]})
    page.ask("PUT", "/span", {"first": span[0], "last": span[1]})
    if left != [3]:
        page.track(backward=backward)
    assert page.ask("GET")["changed"][0]["t"] == left
    page.ask("POST", "/track", {"backward": backward}, status=409)


def test_cancelled_tracking_keeps_its_frames_and_can_be_completed(page, net, clip, tmp_path, monkeypatch):
    started, cancelled, advance = Event(), Event(), Job.advance

    def pause_after_the_first_frame(job, found):
        advance(job, found)
        started.set()
        cancelled.wait(60)

    monkeypatch.setattr(Job, "advance", pause_after_the_first_frame)
    page.ask("POST", "/points", {"t": 0, "grid": 5})
    page.ask("POST", "/track", {})
    assert "cancel first" in page.ask("DELETE", "/points", status=409)["error"]
    assert "already" in page.ask("POST", "/track", {}, status=409)["error"]
    assert started.wait(60)
    page.ask("POST", "/cancel")
    cancelled.set()
    while (progress := page.ask("GET", "/progress"))["condition"] == "running":
        time.sleep(0.02)
    assert progress["condition"] == "cancelled" and 0 < progress["done"] < NUM_FRAMES
    part = read_tracks(page.download("csv", tmp_path))
    assert known(part, 3) == WHOLE[: progress["done"]] and not part.visible[progress["done"] :].any()
    assert page.track()["condition"] == "done"
    whole = read_tracks(page.download("csv", tmp_path))
    assert torch.equal(whole.tracks[: progress["done"]], part.tracks[: progress["done"]])
    assert torch.equal(whole.tracks[:, 12], track(net, clip, [[0, 64, 48]]).tracks[:, 0])


def test_downloads_hold_what_the_page_shows(page, clip, tmp_path):
    page.ask("POST", "/points", {"t": 1, "points": [[20.0, 20.0], [50.0, 40.0], [100.0, 70.0]]})
    page.ask("DELETE", "/points/1")
    page.ask("PUT", "/points/3", {"t": 4, "xy": [30.0, 80.0]})
    npz, table = (read_tracks(page.download(kind, tmp_path)) for kind in ("npz", "csv"))
    placed = {(1, 0): (50, 40), (1, 1): (100, 70), (4, 1): (30, 80)}
    assert [tuple(at) for at in npz.visible.nonzero().tolist()] == list(placed)
    assert npz.ids.tolist() == table.ids.tolist() == [2, 3] and npz.tracks.isfinite().all()
    assert (npz.size, npz.fps, table.times.tolist()) == ((96, 128), 8.0, [t / 8 for t in WHOLE])
    assert np.load(tmp_path / "tracks.npz")["video"] == "street.mp4"
    reply = page.client.get(f"/api/sessions/{page.key}/download/csv")
    assert 'filename="street_tracks.csv"' in reply.headers["content-disposition"]
    colours = [point["colour"] for point in page.ask("GET")["changed"]]
    film, plain = read_video(page.download("mp4", tmp_path))[0], read_video(clip)[0]
    assert film.shape == plain.shape and probe(tmp_path / "tracks.mp4").fps == 8.0
    for (t, n), (x, y) in placed.items():
        assert npz.tracks[t, n].tolist() == table.tracks[t, n].tolist() == [x, y]
        drawn = film[t, :, y, x].float()
        assert (drawn - torch.tensor(colours[n])).abs().max() < 40, (t, n)  # colours are halved in H.264
    assert (film[2].float() - plain[2]).abs().mean() < 3  # no point is known there


def test_a_known_length_gives_speeds_and_paths(page, tmp_path):
    """Put by hand 16 px further in each frame: at 8 frames a second and 32 px a metre, 4 m/s."""
    page.ask("POST", "/points", {"t": 0, "points": [[10.0, 32.0], [5.0, 5.0]]})
    for t in range(1, NUM_FRAMES):
        page.ask("PUT", "/points/1", {"t": t, "xy": [10.0 + 16 * t, 32.0]})
    assert page.ask("GET", "/motion?points=1")["points"]["1"]["speed"] == [128.0] * NUM_FRAMES
    ruler = {"ends": [[10, 10], [74, 10]], "length": 2, "unit": "m"}
    assert page.ask("PUT", "/ruler", ruler)["ruler"]["length"] == 2
    told = page.ask("GET", "/motion?points=1,2,99," + "9" * 5000)
    assert (told["unit"], list(told["points"])) == ("m", ["1", "2"])
    assert told["points"]["1"]["speed"] == [4.0] * NUM_FRAMES
    assert told["points"]["1"]["path"] == [0.5 * t for t in range(NUM_FRAMES)]
    assert told["points"]["1"]["y"] == [2.0] * NUM_FRAMES  # upwards from the lower edge
    assert told["points"]["2"]["speed"] == [None] * NUM_FRAMES
    page.ask("PUT", "/points/2/name", {"name": "=knee"})
    header, first, second, *_ = page.download("csv", tmp_path).read_text().splitlines()
    assert header.endswith("time,x_m,y_m,path_m,speed_m_per_s,name")
    assert first.endswith("0.0,0.3125,2,0,4,") and second.split(",")[-5:-1] == ["0.15625", "2.84375", "0", ""]
    assert read_tracks(tmp_path / "tracks.csv").names == ("", "=knee")
    assert read_tracks(page.download("npz", tmp_path)).names == ("", "=knee")
    for _ in range(2):
        page.ask("POST", "/undo")
    assert page.ask("GET", "/motion?points=")["unit"] == "px"


def test_downloads_hold_the_chosen_frames_only(page, tmp_path):
    page.ask("POST", "/points", {"t": 0, "points": CLICKS})
    page.track()
    whole = read_tracks(page.download("npz", tmp_path))
    page.ask("PUT", "/points/2", {"t": 3, "xy": [30.0, 40.0]})
    page.ask("PUT", "/span", {"first": 2, "last": 4})
    npz, table = (read_tracks(page.download(kind, tmp_path)) for kind in ("npz", "csv"))
    for part in (npz, table):
        assert part.frames.tolist() == [2, 3, 4] and part.times.tolist() == [t / 8 for t in (2, 3, 4)]
        assert torch.equal(part.tracks[:, 0], whole.tracks[2:5, 0]) and known(part, 1) == [0, 1]
    assert npz.queries.tolist() == [[0, *xy] for xy in CLICKS]
    assert len(read_video(page.download("mp4", tmp_path))[0]) == 3
    assert all(page.download(kind, tmp_path).stat().st_size for kind in FORMATS)


def test_a_film_of_uneven_rate_keeps_its_times_and_tracks_outlive_their_film(tmp_path):
    times, film = [0.0, 0.1, 0.5, 0.6, 1.5], tmp_path / "uneven.mp4"
    with VideoWriter(film, 10) as writer:
        for time_s in times:
            writer.write(torch.full((3, 64, 64), 99, dtype=torch.uint8), time_s)
    session = Session(open_clip(film, "uneven.mp4"), tmp_path)
    session.add(0, [[20.0, 30.0]])
    table = read_tracks(write_download(session, "csv"))
    drawn = [time_s for time_s, _ in iterate_timed(write_download(session, "mp4"))]
    np.testing.assert_allclose([table.times.tolist(), drawn], [times, times], atol=1e-3)
    other = Session(open_clip(Path(shutil.copy(film, tmp_path / "other.mp4")), "street.mp4"), tmp_path)
    other.add(0, [[20.0, 30.0]])
    other.clip.path.unlink()
    for kind in ("csv", "npz"):
        saved = read_tracks(write_download(other, kind))
        np.testing.assert_allclose(saved.times, times, atol=1e-3)  # as the file declared them
        assert saved.tracks[0].tolist() == [[20.0, 30.0]]
    with pytest.raises(UserError, match="street.mp4"):
        write_download(other, "mp4")


def test_videos_take_turns_and_one_without_a_page_waits(net, clip, tmp_path, monkeypatch):
    sessions = [Session(open_clip(clip, "street.mp4"), tmp_path) for _ in range(4)]
    turns, ready, worker = [], Event(), Worker(net, image_size=None)
    monkeypatch.setattr(Job, "watched", property(lambda job: job is not sessions[0].job))
    monkeypatch.setattr(Job, "advance", lambda job, _: turns.append([one.job for one in sessions].index(job)))
    worker._executor.submit(ready.wait)
    for session in sessions:
        session.add(0, CLICKS)
        worker.start(session, backward=False)
    sessions[3].job.cancel()
    ready.set()
    for session in sessions[:3]:
        session.job.future.result()
    worker.close()
    assert turns == [1, 2] * NUM_FRAMES + [0] * NUM_FRAMES
    assert [session.job.future.cancelled() for session in sessions] == [False, False, False, True]


def test_a_video_with_fewer_frames_than_packets_is_as_long_as_its_frames(net, clip, tmp_path):
    session = Session(replace(open_clip(clip, "street.mp4"), num_frames=NUM_FRAMES + 2), tmp_path)
    session.add(0, CLICKS)
    session.correct(2, NUM_FRAMES + 1, [3.0, 4.0])
    session.add(NUM_FRAMES, CLICKS)
    session.set_span(2, NUM_FRAMES + 1)
    worker = Worker(net, image_size=None)
    worker.start(session, backward=False)
    session.job.future.result()
    worker.close()
    assert session.clip.num_frames == NUM_FRAMES and session.work.span == range(2, NUM_FRAMES)
    assert list(session.points) == [1, 2] and len(session.points[2].anchors) == 1
    assert session.open_segments(backward=False) == []
