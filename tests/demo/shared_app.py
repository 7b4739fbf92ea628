"""One server for all browser tests of a file, with a video for each test."""

import pytest
from test_demo_browser import serving, wait

from retracker.media.video import read_video
from retracker.media.video_writer import write_video

NUM_VIDEOS = 24


@pytest.fixture(scope="module")
def served(net, clip, tmp_path_factory):
    """The address of the server."""
    pytest.importorskip("uvicorn")
    from retracker.demo.server import Demo  # noqa: PLC0415 -- needs the optional packages

    folder = tmp_path_factory.mktemp("study")
    frames = read_video(clip)[0]
    for n in range(NUM_VIDEOS):
        write_video(folder / f"{n:02}.mp4", frames.roll(n, -1), fps=8)
    options = {"image_size": None, "max_upload_mb": 1, "write_example": None, "device": "cpu"}
    app = Demo(net=net, hosts=None, clip=None, saved=None, videos=folder, **options).app
    with serving(app) as address:
        yield address


@pytest.fixture
def language():
    return "en-US"


@pytest.fixture
def page(chromium, served, language):
    """The page, at the step Track of a video without points. No test may name body parts."""
    errors = []
    with chromium.new_context(viewport={"width": 1440, "height": 800}, locale=language) as context:
        context.set_default_timeout(120_000)  # ms: many tests may share a processor
        context.on("weberror", lambda raised: errors.append(str(raised.error)))
        page = context.new_page()
        key = page.request.get(f"{served}api/workspace").json()["videos"][0]["session"]
        page.goto(f"{served}#{key}")
        wait(page, '#stage[data-frame="0"]', "body[data-step=label]")
        page.click("#step-track")
        yield page
        page.close()
        context.request.delete(f"{served}api/sessions/{key}")  # or a later review would lead to it
    assert errors == []


def ask(page, method, path="", **body):
    """A request about the video that is shown."""
    reply = page.request.fetch(
        page.url.replace("#", "api/sessions/") + path, method=method, data=body or None
    )
    assert reply.ok, reply.text()
    return reply.json()
