"""A video whose name a later one takes keeps its labels, its review, its setup and its row."""

from shutil import copyfile

import pytest
from test_demo_study import NAMES, RULER, by_the_command, detector, folder, start, untracked  # noqa: F401
from test_renamed_study import table

import retracker
from retracker.commands.demo import files_to_open

# ruff: noqa: F811 -- the fixtures are arguments, too

EARLIER = f"{NAMES[0]} (earlier 1)"


def rows(app):
    """The cells of each video, without its group and the number of its setup."""
    return {name: cells for name, _, *cells, _ in table(app)["rows"]}


@pytest.fixture
def monday(start, folder, detector, tmp_path):
    """The points and the row of a video that another one has replaced since."""
    with start(folder, detector_file=detector) as app:
        app.label(0, 5, [50.1, 60.7])
        app.ask(0, "PUT", "/points/1/wrong", stretches=[[2, 3]])
        app.ask(0, "PUT", "/measuring", ruler=RULER)
        app.ask(0, "PUT", "/span", first=1, last=9)
        app.ask(0, "GET", "/download/npz?spread=1")
        work = app.points(0), rows(app)[NAMES[0]]
    (folder / NAMES[0]).rename(tmp_path / "monday.mp4")
    (folder / NAMES[1]).rename(tmp_path / "tuesday.mp4")
    (folder / NAMES[0]).write_bytes((tmp_path / "tuesday.mp4").read_bytes() + b"\0\0\0\x08free")
    return work


@pytest.mark.parametrize("name", [NAMES[0], "archive/monday.mp4"])
def test_both_days_are_in_the_table_and_the_work_returns_with_its_video(
    start, folder, monday, tmp_path, name
):
    points, row = monday
    with start(folder) as app:
        assert (app.states(), app.points(0)) == (["untracked"], [])
        assert (app.apply(), app.states()) == (1, ["done"])
        app.label(0, 2, [20.5, 30.5])
    with start(folder) as app:
        assert list(rows(app)) == [NAMES[0], EARLIER] and rows(app)[EARLIER] == row
        assert table(app)["csv"] == retracker.summarise(folder).text
    (folder / name).parent.mkdir(exist_ok=True)
    copyfile(tmp_path / "monday.mp4", folder / name)
    with start(folder) as app:
        n = [one["name"] for one in app.videos()].index(name)
        assert (app.states()[n], app.points(n)) == ("done", points)
        assert len(rows(app)) == 2 and rows(app)[name] == row


@pytest.mark.usefixtures("monday")
def test_an_earlier_result_is_not_opened_with_the_later_video(folder):
    with pytest.raises(ValueError, match="is not there"):
        files_to_open(folder / "tracks/ann/day 1_tracks.npz")


def test_a_video_that_is_replaced_under_the_app_is_not_tracked_with_the_earlier_labels(
    start, folder, detector
):
    with start(folder, detector_file=detector) as app:
        app.label(0, 5, [50.1, 60.7])
        copyfile(folder / NAMES[1], folder / NAMES[0])
        reply = app.client.post("/api/workspace/detect")
        assert reply.status_code == 409 and "start the app again" in reply.text


def test_a_video_that_is_replaced_under_the_app_does_not_get_the_earlier_tracks(start, folder, detector):
    with start(folder, detector_file=detector) as app:
        app.label(0, 5, [50.1, 60.7])
        app.ask(0, "GET", "/download/npz?spread=1")
        table(app)
        (folder / NAMES[0]).write_bytes((folder / NAMES[0]).read_bytes() + b"\0\0\0\x08free")
        (folder / "tracks/touched").touch()  # so that the results are read again
        assert list(rows(app)) == [NAMES[1], EARLIER]
    assert len(list(folder.glob("tracks/*/*.npz"))) == 2
