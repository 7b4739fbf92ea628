"""Servers of the demo in this process, with a small clip and a small net of random weights."""

import multiprocessing
import time
from contextlib import ExitStack
from copy import deepcopy
from hashlib import sha256
from types import SimpleNamespace

import pytest
from packed_points import unpacked
from small_net import small_net
from street_clip import clip as clip  # a fixture

from retracker.demo import batch_process
from retracker.results import read_tracks
from retracker.study.setup import bumps, placer

FOUND = {}  # in pictures, by what was looked for and by their hashes


def once(what, pictures, find):
    key = what, *((picture.shape, sha256(picture.tobytes()).digest()) for picture in pictures)
    if key not in FOUND:
        FOUND[key] = find()
    return deepcopy(FOUND[key])


@pytest.fixture(scope="module", autouse=True)
def compared_once():
    """Tests copy the same videos, and it takes seconds to look for a bump in one, or to match two."""
    propose, steady_frames, beyond = placer.Placer._propose, placer.steady_frames, bumps._motion_beyond

    def proposed(self, first, second):
        return once("motions", (first.image, second.image), lambda: propose(self, first, second))

    def steady(frames, proposer):
        return once("bump", frames, lambda: steady_frames(frames, proposer))

    def at_end(*arguments):
        return once("end", arguments[:-1], lambda: beyond(*arguments))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(placer.Placer, "_propose", proposed)
        patch.setattr(placer, "steady_frames", steady)
        patch.setattr(bumps, "_motion_beyond", at_end)
        yield
    FOUND.clear()


@pytest.fixture(autouse=True)
def batch_from_a_fork_server(monkeypatch):
    """Like a new interpreter it has nothing of the app's state, but it need not import torch again.

    Two tests in test_demo_study.py start their batches as users do.
    """
    if "forkserver" in multiprocessing.get_all_start_methods():
        context = multiprocessing.get_context("forkserver")
        context.set_forkserver_preload([batch_process.__name__, "retracker.models.detector", "timm"])
        monkeypatch.setattr(batch_process, "multiprocessing", SimpleNamespace(get_context=lambda _: context))


@pytest.fixture(scope="session")
def net():
    return small_net()


@pytest.fixture
def make_app(net):
    pytest.importorskip("starlette")
    pytest.importorskip("uvicorn")
    from retracker.demo.server import Demo  # noqa: PLC0415 -- needs the optional packages

    same = {"image_size": None, "max_upload_mb": 1, "write_example": None, "device": "cpu"}
    return lambda hosts, clip=None, saved=None, **more: (
        Demo(net=net, hosts=hosts, clip=clip, saved=saved, **same, **more).app
    )


@pytest.fixture
def connect(make_app):
    """Starts a server that runs until the test ends, and returns its client."""
    client = pytest.importorskip("starlette.testclient", reason="needs httpx2").TestClient
    with ExitStack() as stack:
        yield lambda hosts: stack.enter_context(client(make_app(hosts), base_url="http://localhost:7860"))


@pytest.fixture
def client(connect):
    return connect(frozenset({"localhost"}))


class Page:
    """The requests that the page makes about one video."""

    def __init__(self, client, video, folder):
        self.client, self.folder = client, folder
        reply = client.post("/api/sessions", params={"name": video.name}, content=video.read_bytes())
        self.url = f"/api/sessions/{reply.json()['session']}"

    def ask(self, method, path="", status=200, **body):
        reply = self.client.request(method, self.url + path, json=body)
        assert reply.status_code == status, reply.text
        return unpacked(reply.json())

    def add(self, t, *points):
        return self.ask("POST", "/points", t=t, points=points)

    def correct(self, key, t, xy):
        [point] = self.ask("PUT", f"/points/{key}", t=t, xy=xy)["changed"]
        return point

    def track(self, *, backward=False):
        self.ask("POST", "/track", backward=backward)
        return self.wait()

    def wait(self):
        while (progress := self.ask("GET", "/progress"))["condition"] in ("waiting", "running"):
            time.sleep(0.02)
        return progress

    def learn(self, status=200, **body):
        reply = self.client.post("/api/detector/learn", json=body)
        assert reply.status_code == status, reply.text
        return reply.json()

    def download(self, kind):
        path = self.folder / f"tracks.{kind}"
        path.write_bytes(self.client.get(f"{self.url}/download/{kind}").raise_for_status().content)
        return path

    def tracks(self, kind="npz"):
        return read_tracks(self.download(kind))


@pytest.fixture
def open_page(client, tmp_path):
    return lambda video, client=client: Page(client, video, tmp_path)


@pytest.fixture
def page(open_page, clip):
    return open_page(clip)
