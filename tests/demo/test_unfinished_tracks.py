"""The list and the table of a study tell finished tracks from others, whoever has made them."""

import json
import zipfile
from contextlib import contextmanager
from shutil import copyfile
from threading import Event

import pytest
from test_demo_study import RULER, start  # noqa: F401 -- a fixture
from test_demo_summary import ZONE, Study

import retracker
from retracker.__main__ import main

# ruff: noqa: F811 -- the fixture is an argument, too


@pytest.fixture
def folder(clip, tmp_path):
    (tmp_path / "study").mkdir()
    copyfile(clip, tmp_path / "study/day.mp4")
    return tmp_path / "study"


@contextmanager
def held_at(app, monkeypatch, t, **options):
    """Track, wait in a frame, and cancel there."""
    has_arrived, may_go_on = Event(), Event()

    def report(_job, step, _found):
        if step.t == t and (step.span.step < 0) == bool(options):
            has_arrived.set()
            may_go_on.wait()

    with monkeypatch.context() as patch:
        patch.setattr("retracker.demo.worker.report", report)
        app.ask(0, "POST", "/track", **options)
        try:
            assert has_arrived.wait(300)
            yield
            app.ask(0, "POST", "/cancel")
        finally:
            may_go_on.set()
        app.states()


def check_empty(app, folder):
    table, summary = Study(app.client).table(), retracker.summarise(folder)
    assert table["csv"] == summary.text and "tracking has not finished" in table["notes"][0]
    assert {cell for row in table["rows"] for cell in row[4:-1]} == {None}
    assert app.client.get(table["visits"]).text.splitlines()[1].endswith("nest,,,,,,,")


def test_clicked_points_have_no_numbers_until_they_are_tracked_to_the_end(start, folder, monkeypatch):
    with start(folder) as app:
        app.ask(0, "POST", "/points", t=0, points=[[40, 40], [80, 60], [60, 20]])
        app.ask(0, "PUT", "/measuring", zones=[ZONE])
        with held_at(app, monkeypatch, 2):
            pass
        assert app.states() == ["partly"]
        check_empty(app, folder)
        with held_at(app, monkeypatch, 3):
            check_empty(app, folder)
    with start(folder) as app:
        assert app.states() == ["partly"]
        app.ask(0, "PUT", "/span", first=0, last=2)
        assert (app.states(), Study(app.client).column("duration_s")) == (["done"], ["0.375"] * 3)
        app.ask(0, "PUT", "/span", first=0, last=5)
        app.ask(0, "POST", "/track")
        assert app.states() == ["done"]
        app.ask(0, "PUT", "/points/1/wrong", stretches=[[4, 5]])
        assert (app.states(), Study(app.client).column("duration_s")) == (["done"], ["0.75"] * 3)


def test_a_pass_backward_must_reach_the_first_frame(start, folder, monkeypatch):
    with start(folder) as app:
        app.ask(0, "POST", "/points", t=4, points=[[40, 40]])
        app.ask(0, "PUT", "/measuring", zones=[ZONE])
        app.ask(0, "POST", "/track")
        assert app.states() == ["done"]
        with held_at(app, monkeypatch, 2, backward=True):
            pass
        assert app.states() == ["partly"]
        check_empty(app, folder)
        app.ask(0, "POST", "/track", backward=True)
        assert app.states() == ["done"]


def test_an_earlier_result_that_does_not_say_how_far_it_is_tracked_is_judged(start, folder, monkeypatch):
    with start(folder) as app:
        app.ask(0, "POST", "/points", t=0, points=[[40, 40]])
        with held_at(app, monkeypatch, 2):
            pass
    with zipfile.ZipFile(folder / "tracks/day_tracks.npz", "a") as archive:
        note = json.loads(archive.comment)
        del note["is_finished"]
        archive.comment = json.dumps(note).encode()
    assert "tracking has not finished" in retracker.summarise(folder).notes[0]


def track_points(folder, *options):
    words = ["track", folder, "--points", "0,40,40;0,80,60", "--save", "npz", "--out", folder / "tracks"]
    assert main([*map(str, words), *options]) == 0
    return folder / "tracks/day_tracks.npz"


@pytest.mark.parametrize("options", [[], ["--stride", "2"]])
def test_the_app_opens_the_points_that_the_command_has_tracked(start, folder, options):
    result = track_points(folder, *options)
    before = result.read_bytes()
    with start(folder) as app:
        assert len(app.points(0)) == 2
        assert [(one["state"], one["condition"], one["warning"]) for one in app.videos()] == [
            ("done", "done", "")
        ]
        app.ask(0, "DELETE", "/points/2")
    with start(folder) as app:
        assert (app.states(), len(app.points(0))) == (["done"], 1)
        assert Study(app.client).column("duration_s") == ["0.75"]
    assert (folder / "tracks/unreviewed/day_tracks.npz").read_bytes() == before


def test_a_point_of_the_command_has_the_number_of_the_app_before_and_after_an_edit(start, folder):
    track_points(folder)
    with start(folder) as app:
        assert Study(app.client).column("animal") == ["1", "2"]
        app.ask(0, "PUT", "/ruler", **RULER)
    assert [row["animal"] for row in retracker.summarise(folder).rows] == ["1", "2"]
    with start(folder) as app:
        app.ask(0, "PUT", "/points/1/wrong", stretches=[[4, 5]])
        assert Study(app.client).column("animal") == ["1", "2"]


@pytest.mark.parametrize("has_record", [True, False])
def test_a_change_of_the_setup_leaves_the_result_as_it_is(start, folder, has_record):
    result = track_points(folder)
    if not has_record:
        (folder / "tracks/.retracker/day.json").unlink()
    before = result.read_bytes()
    with start(folder) as app:
        app.ask(0, "PUT", "/ruler", **RULER)
        app.ask(0, "PUT", "/measuring", zones=[ZONE])
        assert not any("Left out" in note for note in Study(app.client).table()["notes"])
    with start(folder) as app:
        assert len(app.points(0)) == len(Study(app.client).column("distance_cm")) == 2
    assert [file.read_bytes() for file in folder.glob("tracks/**/day*_tracks.npz")] == [before]


def test_the_notes_of_the_page_name_no_option_of_the_command(start, folder):
    track_points(folder)
    (folder / "tracks/other_tracks.csv").write_text("frame,id,x,y,visible\n")
    with start(folder) as app:
        notes = " ".join(Study(app.client).table()["notes"])
    assert "other_tracks.csv" in notes and "--" not in notes
    assert "--save npz" in " ".join(retracker.summarise(folder).notes)
