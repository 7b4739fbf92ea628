"""Tracking from the page: the same tracks as from Python, and corrections that touch nothing else."""

from dataclasses import replace
from threading import Event

import numpy as np
import pytest
import torch
from packed_points import unpacked
from wide_video import write_wide_video

from retracker.demo.downloads import FORMATS, write_download
from retracker.demo.worker import Worker
from retracker.media.video import iterate_timed, probe, read_video
from retracker.media.video_writer import write_video
from retracker.results import read_tracks
from retracker.study.errors import UserError
from retracker.study.project.clips import FrameCache, open_clip
from retracker.study.project.job import Job
from retracker.study.project.records import Chosen
from retracker.study.project.session import Session
from retracker.tracking.video import correct, track

CLICKS = [[40.5, 30.25], [100.0, 60.0]]
WHOLE = list(range(6))  # the clip's frames
ARRAYS = ("tracks", "visible", "confidence")


def known(result, n):
    """The frames in which point ``n`` is known."""
    return (result.confidence[:, n] > 0).nonzero()[:, 0].tolist()


@pytest.mark.parametrize(
    ("name", "t", "backward", "total"),  # total: frames forward and backward
    [
        ("street", 2, False, 6),
        ("street", 3, True, 6 + 4),
        ("cut", 1, True, 12 + 2),
        ("cut", 10, True, 12 + 11),
    ],
)
def test_tracks_are_those_of_python_to_the_bit(open_page, net, clip, name, t, backward, total):
    page = open_page(clip.with_stem(name))
    page.add(t, *CLICKS)
    page.ask("POST", "/points", t=0, grid=2)
    progress = page.track(backward=backward)
    assert (progress["condition"], progress["done"], progress["total"]) == ("done", total, total)
    queries = [[t, *xy] for xy in CLICKS] + [[0, 32, 24], [0, 96, 24], [0, 32, 72], [0, 96, 72]]
    found, expected = page.tracks(), track(net, clip.with_stem(name), queries, backward=backward)
    for field in (*ARRAYS, "queries"):
        assert torch.equal(getattr(found, field), getattr(expected, field)), field
    assert progress["cuts"] == list(expected.cuts) == ([6] if name == "cut" else [])
    assert name != "cut" or not found.visible[:, :2].all()


@pytest.mark.parametrize(("name", "backward"), [("street", False), ("cut", True)])
def test_a_correction_mends_the_frames_around_it_as_in_python(open_page, net, clip, name, backward):
    video = clip.with_stem(name)
    page = open_page(video)
    page.add(1, *CLICKS, [70.0, 20.0])
    page.track(backward=backward)
    expected = page.tracks()
    for corrections in ([(2, 5, [90, 40]), (3, 3, [60, 30])], [(2, 3, [95, 50])]):
        for key, t, xy in corrections:
            page.correct(key, t, xy)
            expected = correct(net, video, expected, key - 1, [t, *xy])
        page.track(backward=backward)
        mended = page.tracks()
        for field in (*ARRAYS, "keyframes"):
            assert torch.equal(getattr(mended, field), getattr(expected, field)), field
        page.ask("POST", "/track", 409, backward=backward)


def test_frames_before_a_correction_stay_until_they_are_tracked_again(page, monkeypatch):
    page.add(1, CLICKS[0])
    page.track()
    changed = page.correct(1, 4, [90, 40])
    assert (changed["t"], changed["stale"]) == ([1, 2, 3, 4], [2, 3])
    with monkeypatch.context() as patch:
        patch.setattr(Job, "advance", lambda job, found: found["t"] == 5 and job.cancel())
        assert page.track()["condition"] == "cancelled"  # before the way back
    assert page.ask("GET")["changed"][0]["stale"] == [2, 3, 5]
    assert page.track()["total"] == 4 and page.ask("GET")["changed"][0]["stale"] == []


def test_a_table_gives_keyframes_unless_a_name_occurs_twice_in_a_frame(page):
    table = "t,x,y,name\n0,1,1,fish\n0,2,2,fish\n0,3,3,kn\u00e9e\n4,5,5,kne\u0301e\n"
    points = unpacked(page.client.post(f"{page.url}/points/table", content=table.encode()).json())["changed"]
    assert {point["name"]: len(point["anchors"]) for point in points} == {"fish 1": 1, "fish 2": 1, "knée": 2}


def test_a_correction_is_replaced_only_by_another_in_its_frame(page):
    page.add(0, CLICKS[0])
    anchors = {0: CLICKS[0]}
    steps = [(4, [0, 1, 2, 3, 4]), (2, [0, 1, 2, 4, 5]), (4, [0, 1, 2, 3, 4]), (0, [0, 2, 3, 4, 5])]
    for x, (t, left) in enumerate(steps):  # the frame that is corrected, and those still known after it
        page.track()
        point, anchors[t] = page.correct(1, t, [x, 60]), [x, 60]
        assert point["anchors"] == [[t, *anchors[t]] for t in sorted(anchors)] and point["t"] == left


def test_a_point_corrected_before_its_query_starts_there_and_passes_both_positions(page):
    page.add(3, CLICKS[0])
    moved = page.correct(1, 3, [5, 6])
    assert (moved["anchors"], moved["t"]) == ([[3, 5, 6]], [3])
    page.track(backward=True)
    earlier = page.correct(1, 1, [7, 8])
    assert (earlier["anchors"], earlier["t"]) == ([[1, 7, 8], [3, 5, 6]], [1, 3, 4, 5])
    page.add(4, CLICKS[1])  # only what is new is tracked
    found = {frame["t"]: frame["ids"] for frame in page.track()["found"]}
    assert found == {1: [], 2: [1], 3: [], 4: [2], 5: [2]}  # in frames 1 to 3, of the way back
    assert "nothing to track" in page.ask("POST", "/track", 409)["error"]


def test_undo_and_redo_keep_what_was_tracked_since(page):
    page.add(0, CLICKS[0])
    page.ask("PUT", "/points/1/name", name="  left\n knee ")
    page.ask("POST", "/points", t=0, grid=3)
    page.track()
    assert "already a point left knee" in page.ask("PUT", "/points/2/name", 409, name="left knee")["error"]
    page.ask("PUT", "/span", first=2, last=3)
    assert page.ask("POST", "/undo")["span"] == [0, 5]
    undone = page.ask("POST", "/undo")
    assert (undone["order"], undone["changed"]) == ([1], [])
    for step, name in (("/undo", ""), ("/redo", "left knee")):
        assert [(point["name"], point["t"]) for point in page.ask("POST", step)["changed"]] == [(name, WHOLE)]
    page.correct(1, 4, [1, 2])
    page.track()
    page.ask("DELETE", "/points")
    assert [page.ask("POST", "/undo")["order"] for _ in range(4)] == [[1], [1], [1], []]
    assert "nothing to undo" in page.ask("POST", "/undo", 409)["error"]
    *_, [corrected] = (page.ask("POST", "/redo")["changed"] for _ in range(3))
    assert (corrected["t"], corrected["anchors"][1]) == (WHOLE, [4, 1, 2])
    page.ask("DELETE", "/points/1")
    assert "nothing to redo" in page.ask("POST", "/redo", 409)["error"]


@pytest.mark.parametrize(
    ("first", "last", "backward", "left"),
    [
        (1, 4, False, [3, 4]),
        (1, 4, True, [1, 2, 3, 4]),
        (4, 4, False, [3, 4]),
        (0, 1, True, [0, 1, 2, 3]),
        (0, 1, False, [3]),
    ],
)
def test_a_point_is_tracked_from_its_query_through_the_chosen_frames(page, first, last, backward, left):
    page.add(3, CLICKS[0])
    page.ask("PUT", "/span", first=first, last=last)
    if left != [3]:
        page.track(backward=backward)
    assert page.ask("GET")["changed"][0]["t"] == left
    page.ask("POST", "/track", 409, backward=backward)


def test_cancelled_tracking_keeps_its_frames_and_can_be_completed(page, net, clip, monkeypatch):
    started, cancelled, advance = Event(), Event(), Job.advance
    monkeypatch.setattr(Job, "advance", lambda *frame: (advance(*frame), started.set(), cancelled.wait(60)))
    page.add(0, [64, 48])
    page.ask("POST", "/track")
    assert "cancel first" in page.ask("DELETE", "/points", 409)["error"]
    assert "already" in page.ask("POST", "/track", 409)["error"] and started.wait(60)
    assert not page.ask("GET", "/progress?since=0")["is_cancelling"]
    page.ask("POST", "/cancel")
    is_cancelling = page.ask("GET", "/progress?since=0")["is_cancelling"]
    refusal = page.ask("DELETE", "/points", 409)["error"]
    cancelled.set()
    assert is_cancelling and "being cancelled" in refusal and not page.wait()["is_cancelling"]
    assert (page.wait()["condition"], page.wait()["done"]) == ("cancelled", 1)
    assert known(page.tracks("csv"), 0) == [0] and not page.tracks("csv").visible[1:].any()
    assert page.track()["condition"] == "done"
    assert torch.equal(page.tracks("csv").tracks, track(net, clip, [[0, 64, 48]]).tracks)


def cancel_after(page, monkeypatch, num_steps, **options):
    advance = Job.advance

    def advance_and_cancel(job, found):
        advance(job, found)
        if job.poll(0)["done"] == num_steps:
            job.cancel()

    with monkeypatch.context() as patch:
        patch.setattr(Job, "advance", advance_and_cancel)
        progress = page.track(**options)
    assert progress["condition"] == "cancelled"
    return progress


def frames_of(progress):
    return [frame["t"] for frame in progress["found"]]


def test_cancelled_points_go_on_in_both_passes_with_the_same_tracks(open_page, net, clip, monkeypatch):
    page = open_page(clip.with_stem("cut"))
    page.add(3, *CLICKS)
    cancel_after(page, monkeypatch, 5, backward=True)
    page.ask("PUT", "/points/1/name", name="nose")
    progress = cancel_after(page, monkeypatch, 3, backward=True)
    assert (frames_of(progress), progress["pass"]) == ([5, 6, 7], [8, 12])
    assert frames_of(cancel_after(page, monkeypatch, 6, backward=True)) == [8, 9, 10, 11, 3, 2]
    progress = page.track(backward=True)
    assert (frames_of(progress), progress["total"], progress["cuts"]) == ([1, 0], 2, [6])
    found = page.tracks()
    expected = track(net, clip.with_stem("cut"), [[3, *xy] for xy in CLICKS], backward=True)
    assert all(torch.equal(getattr(found, field), getattr(expected, field)) for field in ARRAYS)


def test_a_confirmed_point_goes_on_and_a_new_one_follows(page, net, clip, monkeypatch):
    page.add(0, *CLICKS)
    cancel_after(page, monkeypatch, 4)
    page.ask("POST", "/review/right", t=1, parts=[[1, 1, 1]])
    page.ask("DELETE", "/points/2")
    page.add(4, CLICKS[1])
    found = [(frame["t"], frame["ids"]) for frame in page.track()["found"]]
    assert found == [(4, [1]), (5, [1]), (4, [3]), (5, [3])]
    result, expected = page.tracks(), track(net, clip, [[0, *xy] for xy in CLICKS])
    assert torch.equal(result.tracks[:, 0], expected.tracks[:, 0]) and result.confidence[1, 0] == 1


def test_points_begin_again_with_one_that_was_corrected_at_the_start(page, net, clip, monkeypatch):
    page.add(0, *CLICKS)
    cancel_after(page, monkeypatch, 1)
    page.correct(2, 0, [90, 40])
    assert frames_of(page.track()) == WHOLE
    assert torch.equal(page.tracks().tracks, track(net, clip, [[0, *CLICKS[0]], [0, 90, 40]]).tracks)


def test_downloads_hold_what_the_page_shows(page, clip):
    page.add(1, [20, 20], [50, 40], [100, 70])
    page.ask("DELETE", "/points/1")
    page.correct(3, 4, [30, 80])
    npz, table = page.tracks(), page.tracks("csv")
    placed = {(1, 0): [50, 40], (1, 1): [100, 70], (4, 1): [30, 80]}  # by frame and point
    assert [tuple(at) for at in npz.visible.nonzero().tolist()] == list(placed)
    assert npz.ids.tolist() == table.ids.tolist() == [2, 3] and npz.tracks.isfinite().all()
    assert (npz.size, npz.fps, table.times.tolist()) == ((96, 128), 8.0, [t / 8 for t in WHOLE])
    assert np.load(page.download("npz"))["video"] == "street.mp4"
    assert (
        '"street_tracks_incomplete.csv"'
        in page.client.get(f"{page.url}/download/csv").headers["content-disposition"]
    )
    colours = torch.tensor(page.ask("GET")["colours"])
    (drawn, fps), plain = read_video(page.download("mp4")), read_video(clip)[0]
    assert drawn.shape == plain.shape and fps == 8.0
    for (t, n), (x, y) in placed.items():
        assert npz.tracks[t, n].tolist() == table.tracks[t, n].tolist() == [x, y]
        assert (drawn[t, :, y, x] - colours[n]).abs().max() < 40, (t, n)  # H.264 subsamples colours
    assert (drawn[2].float() - plain[2]).abs().mean() < 3  # no point is known there


def test_downloaded_tracks_keep_the_shape_of_their_pixels(open_page, tmp_path):
    page = open_page(write_wide_video(tmp_path / "wide.mp4"))
    page.add(1, [20, 20])
    assert page.tracks().pixel_aspect == 2


def test_downloads_hold_the_chosen_frames_only(page):
    page.add(0, *CLICKS)
    page.track()
    whole = page.tracks()
    page.correct(2, 3, [30, 40])
    page.ask("PUT", "/span", first=2, last=4)
    for part in (page.tracks("csv"), page.tracks()):
        assert part.frames.tolist() == [2, 3, 4] and part.times.tolist() == [t / 8 for t in (2, 3, 4)]
        assert torch.equal(part.tracks[:, 0], whole.tracks[2:5, 0]) and known(part, 1) == [0, 1]
    assert part.queries.tolist() == [[0, *xy] for xy in CLICKS]
    assert probe(page.download("mp4")).num_frames == 3
    assert all(page.download(kind).stat().st_size for kind in FORMATS)


def test_a_known_length_gives_speeds_and_paths(page):
    """Placed 16 px further in each frame: at 8 frames a second and 32 px a metre, 4 m/s."""
    page.add(0, [10, 32], [5, 5])
    for t in WHOLE[1:]:
        page.correct(1, t, [10 + 16 * t, 32])
    assert page.ask("GET", "/motion?points=1&quantity=speed")["points"]["1"]["speed"] == [128] * 6
    assert (
        page.ask("PUT", "/ruler", ends=[[10, 10], [74, 10]], length=2, unit="m")["measuring"]["scale"][
            "length"
        ]
        == 2
    )
    motion = page.ask("GET", "/motion?quantity=speed&points=1,2,99," + "9" * 5000)
    moving, resting = motion["points"].values()
    assert (motion["unit"], moving["speed"], resting["speed"]) == ("m", [4] * 6, [None] * 6)
    moving = page.ask("GET", "/motion?points=1&quantity=path&against=y")["points"]["1"]
    assert moving["path"] == [0.5 * t for t in WHOLE] and moving["y"] == [2] * 6  # from the lower edge
    page.ask("PUT", "/points/2/name", name="=knee")
    header, first, second, *_ = page.download("csv").read_text().splitlines()
    assert "time,x_m,y_m,path_m,speed_m_per_s,vx_m_per_s," in header and header.endswith(",name")
    assert "0.0,0.3125,2,0,4,4," in first and second.split(",")[7:11] == ["0.15625", "2.84375", "0", ""]
    assert page.tracks("csv").names == page.tracks().names == ("", "=knee")
    assert [page.ask("POST", "/undo")["measuring"]["scale"] is None for _ in range(2)] == [False, True]
    assert page.ask("GET", "/motion?points=")["unit"] == "px"


def test_a_video_of_uneven_rate_keeps_its_times_and_tracks_outlive_their_video(tmp_path):
    times, path = [0.0, 0.1, 0.5, 0.6, 1.5], tmp_path / "uneven.mp4"
    write_video(path, torch.full((5, 3, 64, 64), 99, dtype=torch.uint8), 10, times)
    session, orphan = (Session(open_clip(path, "street.mp4"), tmp_path) for _ in range(2))
    for each in (session, orphan):
        each.add(0, [[20.0, 30.0]])
    drawn = [time_s for time_s, _ in iterate_timed(write_download(session, "mp4").path)]
    np.testing.assert_allclose(drawn, times, atol=1e-3)
    path.unlink()
    for each, kind in ((session, "csv"), (orphan, "csv"), (orphan, "npz")):
        saved = read_tracks(write_download(each, kind).path)
        np.testing.assert_allclose(saved.times, times, atol=1e-3)  # the orphan's: as the file declared them
        assert saved.tracks[0].tolist() == [[20.0, 30.0]]
    with pytest.raises(UserError, match="street.mp4"):
        write_download(orphan, "mp4")


def test_videos_take_turns_and_one_without_a_page_waits(net, clip, tmp_path, monkeypatch):
    sessions = [Session(open_clip(clip, "street.mp4"), tmp_path) for _ in range(4)]
    turns, ready, worker = [], Event(), Worker(net, image_size=None)
    monkeypatch.setattr(Job, "watched", property(lambda job: job is not sessions[0].job))
    monkeypatch.setattr(Job, "advance", lambda job, _: turns.append([one.job for one in sessions].index(job)))
    worker._executor.submit(ready.wait)
    for session in sessions:
        session.add(3, CLICKS)
        worker.start(session, backward=False)
    sessions[3].job.cancel()
    ready.set()
    sessions[0].job.future.result()
    worker.close()
    assert turns == [1, 2] * 3 + [0] * 3
    assert [session.job.future.cancelled() for session in sessions] == [False, False, False, True]


def test_a_job_that_was_cancelled_while_it_waited_leaves_the_next_one_alone(net, clip, tmp_path):
    session = Session(open_clip(clip, "street.mp4"), tmp_path)
    ready, worker = Event(), Worker(net, image_size=None)
    worker._executor.submit(ready.wait)  # as while a detector searches another video
    session.add(3, CLICKS)
    worker.start(session, backward=False)
    session.job.cancel()
    session.remove(1)
    worker.start(session, backward=False)
    ready.set()
    error = session.job.future.exception()
    worker.close()
    assert error is None
    assert session.open_segments(backward=False) == []


def test_a_video_with_fewer_frames_than_packets_is_as_long_as_its_frames(net, clip, tmp_path):
    true = open_clip(clip, "street.mp4")
    session, worker = Session(replace(true, num_frames=8), tmp_path), Worker(net, image_size=None)
    assert session.frames.jpeg(session.clip, 5) == FrameCache().jpeg(true, 5)
    with pytest.raises(UserError, match="street.mp4: ends before frame 6"):
        session.frames.jpeg(session.clip, 6)
    session.add(0, CLICKS)
    session.correct(2, 7, [3.0, 4.0])
    session.add(6, CLICKS)
    session.choose_frames(Chosen(2, 7))
    worker.start(session, backward=False)
    session.job.future.result()
    worker.close()
    assert session.clip.num_frames == 6 and session.work.span == range(2, 6)
    assert list(session.points) == [1, 2] and len(session.points[2].anchors) == 1
    assert session.open_segments(backward=False) == []


def test_deeplabcut_gets_only_positions_of_the_chosen_confidence(clip, tmp_path):
    session = Session(open_clip(clip, "street.mp4"), tmp_path)
    session.add(0, CLICKS[:1])
    for t, confidence in ((1, 0.7), (2, 0.3)):
        session.points[1].track[t] = (5.5, 5.5), True, confidence, True, False, False
    for options, expected in (({}, ["40.0", "5.0", ""]), ({"min_confidence": 0.9}, ["40.0", "", ""])):
        rows = write_download(session, "deeplabcut", **options).path.read_text().splitlines()
        assert [row.split(",")[1] for row in rows[3:6]] == expected
