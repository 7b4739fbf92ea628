"""A video that states no frame rate, in the app and in its study's table."""

import pytest
from camera_files import write_stream
from starlette.testclient import TestClient
from test_demo_browser import chromium, serving, wait  # noqa: F401 -- a fixture
from test_demo_study import App

import retracker
from retracker.media.video import count_frames

# ruff: noqa: F811 -- the fixture is an argument, too


@pytest.fixture
def folder(tmp_path):
    (tmp_path / "study").mkdir()
    return write_stream(tmp_path / "study" / "pi.mjpeg").parent


def test_times_and_speeds_wait_for_the_rate(make_app, folder):
    def speeds():
        return app.ask(0, "GET", "/motion?points=1&quantity=vx").json()["points"]["1"].get("vx")

    def table():
        return app.client.post("/api/workspace/summary", json={}).raise_for_status().text

    with TestClient(make_app(None, videos=folder)) as client:
        app = App(client)
        app.ask(0, "POST", "/points", t=0, points=[[10, 10], [30, 30]])
        for t in range(1, 6):
            app.ask(0, "PUT", "/points/1", t=t, xy=[10 + t, 10])
        app.ask(0, "POST", "/track")
        app.states()
        assert speeds() is None and "state their rate" in table()
        app.ask(0, "PUT", "/measuring", angles=[[1, 2]])
        for query in (
            "quantity=angular_velocity",
            "quantity=x&against=vx",
            "quantity=vx&fit=line&subject=1&frames=0,5",
        ):
            app.ask(0, "GET", f"/motion?points=1&{query}")
        (folder.parent / "drawn.mp4").write_bytes(app.ask(0, "GET", "/download/mp4").content)
        assert count_frames(folder.parent / "drawn.mp4") == 6
        app.ask(0, "PUT", "/measuring", fps=90)
        assert speeds() == pytest.approx([90] * 6) and "distance_px" in table()
    assert retracker.read_tracks(folder / "tracks" / "pi_tracks.npz").fps is None
    assert retracker.summarise(folder).rows[0]["duration_s"] == pytest.approx(6 / 90, abs=1e-3)


@pytest.mark.slow
def test_the_page_asks_for_the_rate(chromium, make_app, folder):
    with serving(make_app(None, videos=folder)) as address, chromium.new_context() as context:
        page = context.new_page()
        key = page.request.get(f"{address}api/workspace").json()["videos"][0]["session"]
        page.goto(f"{address}#{key}")
        wait(page, '#stage[data-frame="0"]')
        page.click("#step-measure")
        wait(page, "#rate-unknown", "#clip-facts:has-text('rate unknown')")
        assert page.is_hidden("#time")
        page.fill("#fps", "90")
        page.keyboard.press("Enter")
        wait(page, "#clip-facts:has-text('filmed at 90')", "#time")
        assert page.is_hidden("#rate-unknown")
