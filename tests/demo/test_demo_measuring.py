"""Measuring on the page: the numbers of Python, in curves and downloads."""

import csv
import io

import av
import numpy as np
import pytest
import torch
from camera_files import write_stream
from PIL import Image

import retracker
from retracker.media.timing import SAMSUNG_SLOW
from retracker.media.video import probe, read_video
from retracker.study.project.clips import open_clip
from retracker.study.project.opened_tracks import open_tracks
from retracker.study.project.session import Session

AXES = {"origin": [20, 90], "tilt": 30, "flip_y": True}


@pytest.fixture
def leg(page):
    """The page with three points that are placed in every frame; the third accelerates to the right."""
    page.add(0, [20, 10], [20, 50], [40, 50])
    for t in range(1, 6):
        for key, xy in enumerate([[20, 10], [20, 50], [40 + 2 * t * t, 50 + t]], 1):
            page.correct(key, t, xy)
    return page


def rows_of(path):
    return list(csv.DictReader(path.read_text().splitlines()))


def test_the_table_and_the_curves_are_those_of_python(leg, tmp_path):
    result = leg.tracks()
    leg.ask("PUT", "/ruler", ends=[[0, 0], [50, 0]], length=2, unit="m")
    leg.ask("PUT", "/measuring", axes=AXES, smoothing=5)
    leg.ask("PUT", "/measuring", fps=240, angles=[[1, 2, 3], [2, 3]])
    motion = retracker.measure(
        result,
        retracker.Scale(unit_per_px=0.04, unit="m"),
        axes=retracker.Axes(origin=(20, 90), tilt=30, flip_y=True),
        smoothing=5,
        angles=[(1, 2, 3), (2, 3)],
        fps=240,
    )
    motion.save(tmp_path / "python.csv")
    assert leg.download("csv").read_text() == (tmp_path / "python.csv").read_text()
    shown = leg.ask("GET", "/motion?points=3&quantity=ay")
    assert shown["points"] == {"3": {"ay": pytest.approx(motion.curves["ay"][:, 2].tolist(), rel=1e-4)}}
    assert shown["angles"][0]["angle"] == pytest.approx(motion.angles[0].degrees.tolist(), rel=1e-4)


def test_a_wrong_stretch_is_in_no_download_until_it_is_undone_or_corrected(leg):
    [point] = leg.ask("PUT", "/points/3/wrong", stretches=[[3, 3], [5, 5], [1, 2]])["changed"]
    assert point["wrong"] == [[1, 3], [5, 5]]
    assert [row["x"] for row in rows_of(leg.download("csv"))[2::3]] == ["40.0", "", "", "", "72.0", ""]
    assert leg.tracks().confidence[:, 2].tolist() == [1, 0, 0, 0, 1, 0]
    assert leg.ask("POST", "/undo")["changed"][0]["wrong"] == []
    leg.ask("POST", "/redo")
    assert leg.correct(3, 2, [9, 9])["wrong"] == [[1, 1], [3, 3], [5, 5]]  # its neighbours stay


def test_an_angle_goes_and_comes_back_with_its_point(leg):
    leg.ask("PUT", "/measuring", angles=[[1, 2, 3], [2, 3]])
    assert leg.ask("DELETE", "/points/1")["measuring"]["angles"] == [[2, 3]]
    assert leg.ask("POST", "/undo")["measuring"]["angles"] == [[1, 2, 3], [2, 3]]


def test_a_fixed_point_is_never_tracked_and_moves_as_a_whole(page):
    [point] = page.ask("POST", "/points/fixed", t=2, xy=[30, 40])["changed"]
    assert (point["kind"], point["xy"]) == ("fixed", [[30, 40]] * 6)
    page.ask("POST", "/track", 409)
    assert page.correct(1, 4, [31, 41])["xy"] == [[31, 41]] * 6
    assert page.ask("DELETE", "/points/1/fixed")["changed"][0]["t"] == [4]


def test_a_point_that_was_held_still_gets_its_track_back_by_undo(leg):
    before = leg.tracks().tracks
    leg.ask("PUT", "/points/3/fixed", t=0, xy=[40, 50])
    assert leg.tracks().tracks[:, 2].tolist() == [[40, 50]] * 6
    leg.ask("POST", "/undo")
    assert leg.tracks().tracks.equal(before)


def test_the_origin_follows_a_point_and_goes_with_it(leg):
    leg.ask("PUT", "/measuring", axes={"origin": 3, "tilt": 0, "flip_y": False})
    assert leg.ask("GET", "/motion?points=1&quantity=x")["points"] == {
        "1": {"x": [-20 - 2 * t * t for t in range(6)]}
    }
    assert leg.ask("DELETE", "/points/3")["measuring"]["axes"] is None


def test_a_fit_and_a_trajectory_are_those_of_python(leg):
    fit = retracker.measure(leg.tracks()).fit("x", "parabola", 3, frames=(1, 4), against="y")
    query = "points=3&quantity=x&against=y&fit=parabola&subject=3&frames=1,"
    shown = leg.ask("GET", f"/motion?{query}4")
    assert shown["fit"]["lines"] == fit.lines and set(shown["points"]["3"]) == {"x", "y"}
    assert (shown["fit"]["across"][0], shown["fit"]["values"][0]) == pytest.approx((42, 72))  # in frame 4
    assert leg.client.get(f"{leg.url}/plot?{query}4").content.startswith(b"\x89PNG")
    assert "needs 4 frames" in leg.ask("GET", f"/motion?{query}2")["fit"]["error"]


def test_slow_motion_without_its_rate_is_noticed(open_page, clip, tmp_path):
    trailer = (
        b"SEFH"
        + bytes(8)
        + (bytes(2) + min(SAMSUNG_SLOW).to_bytes(2, "little") + bytes(8))
        + bytes(4)
        + b"SEFT"
    )
    (tmp_path / "slow.mp4").write_bytes(clip.read_bytes() + trailer)
    assert [open_page(video).ask("GET")["lacks_rate"] for video in (clip, tmp_path / "slow.mp4")] == [
        False,
        True,
    ]


def test_the_video_shows_angles_and_plays_at_its_own_rate(leg):
    plain = read_video(leg.download("mp4"))[0].float()
    leg.ask("PUT", "/measuring", angles=[[1, 2, 3]], fps=240)
    drawn, fps = read_video(leg.download("mp4"))
    assert fps == 8 and (drawn - plain)[0, :, 25:35, 19:21].abs().mean() > 20  # the arm from 2 to 1


def test_a_plot_is_a_picture(leg):
    reply = leg.client.get(f"{leg.url}/plot?quantity=vx&points=3")
    assert Image.open(io.BytesIO(reply.content)).format == "PNG"
    assert "expected some of x, y" in leg.ask("GET", "/plot?quantity=../x&points=3", 400)["error"]


def test_slow_motion_is_timed_by_the_rate_that_its_file_notes(open_page, tmp_path):
    with av.open(str(tmp_path / "slow.mp4"), "w", options={"movflags": "use_metadata_tags"}) as file:
        file.metadata["com.android.capture.fps"] = "240"
        stream = file.add_stream("libx264", rate=30, width=64, height=64)
        for frame in [*(av.VideoFrame.from_ndarray(np.zeros((64, 64, 3), np.uint8)) for _ in range(3)), None]:
            file.mux(stream.encode(frame))
    page = open_page(tmp_path / "slow.mp4")
    page.add(0, [5, 5])
    assert page.tracks().times.tolist() == pytest.approx([0, 1 / 240, 2 / 240])
    assert probe(page.download("mp4")).fps == 30


@pytest.mark.parametrize(
    ("path", "body", "words"),
    [
        ("/measuring", {"fps": 0}, "positive number of frames per second"),
        ("/measuring", {"fps": "fast"}, "fps: expected a number"),
        ("/measuring", {"smoothing": 2.5}, "frames from 3 to 301"),
        ("/measuring", {"axes": {"tilt": 1}}, "axes: expected origin"),
        ("/measuring", {"axes": AXES | {"origin": 9}}, "origin: there is no point 9"),
        ("/measuring", {"angles": [[1, 9]]}, "two or three different points"),
        ("/points/1/wrong", {"stretches": [[2, 6]]}, "frame of 0 to 5"),
        ("/points/1/wrong", {}, "expected pairs of frames"),
    ],
)
def test_what_cannot_be_measured_is_refused(page, path, body, words):
    page.add(0, [5, 5], [9, 9])
    assert words in page.ask("PUT", path, 400, **body)["error"]


def test_the_rate_that_an_earlier_release_guessed_is_not_taken_for_the_users(tmp_path):
    session = Session(open_clip(write_stream(tmp_path / "pi.mjpeg"), "pi.mjpeg"), tmp_path)
    ones = torch.ones(6, 1)
    guessed = retracker.TrackResult(tracks=torch.ones(6, 1, 2), visible=ones > 0, confidence=ones, fps=25.0)
    open_tracks(session, guessed, "pi_tracks.npz")
    assert len(session.points) == 1 and session.setup.fps is None
