"""The work on a video that was stored before its container's crop was applied opens as it was."""

import io

import pytest
from camera_files import write_cropped
from PIL import Image
from starlette.testclient import TestClient
from test_demo_study import App, command, detector, untracked  # noqa: F401 -- fixtures

import retracker
from retracker.media import cropping


@pytest.fixture
def study(make_app, tmp_path, monkeypatch):
    """A study as release 0.8 saved it, with a point outside the crop."""
    (folder := tmp_path / "study").mkdir()
    write_cropped(folder / "phone.mp4")
    with monkeypatch.context() as earlier:
        earlier.setattr(cropping, "_margins", lambda _: ())
        with TestClient(make_app(None, videos=folder)) as client:
            app = App(client)
            app.ask(0, "POST", "/points", t=0, points=[[30, 20], [3, 45]])
            app.ask(0, "POST", "/track")
            app.states()
    cropping._read_crop.cache_clear()
    return folder


@pytest.mark.parametrize("lost", ["nothing", "project"])
def test_its_points_lie_on_the_whole_frames(make_app, study, lost):
    before = retracker.read_tracks(study / "tracks" / "phone_tracks.npz")
    if lost == "project":
        [project] = study.glob("*.retracker")
        project.unlink()
    write_cropped(study / "second.mp4", margins=(4, 12, 2, 10))
    with TestClient(make_app(None, videos=study)) as client:
        app = App(client)
        assert [(state["height"], state["width"]) for state in (app.ask(n).json() for n in (0, 1))] == [
            (48, 64),
            (32, 52),
        ]
        assert Image.open(io.BytesIO(app.ask(0, "GET", "/frames/3").content)).size == (64, 48)
        after = retracker.read_tracks(saved(app, study.parent))
        assert after.size == (48, 64) and after.tracks.equal(before.tracks)
    assert {row["video"] for row in retracker.summarise(study).rows} == {"phone.mp4"}


def test_a_detector_goes_on_in_the_frames_of_the_stored_work(study, detector):  # noqa: F811 -- a fixture
    write_cropped(study / "second.mp4", margins=(4, 12, 2, 10))
    command(study, detector)
    sizes = [
        retracker.read_tracks(study / "tracks" / f"{name}_tracks.npz").size for name in ("phone", "second")
    ]
    assert sizes == [(48, 64), (32, 52)]


def saved(app, folder):
    (folder / "download.npz").write_bytes(app.ask(0, "GET", "/download/npz").content)
    return folder / "download.npz"
