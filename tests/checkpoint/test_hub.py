"""Weights from the Hugging Face hub, for which a server on loopback stands in."""

import hashlib
import socket
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest
import torch
from huggingface_hub import constants
from small_net import save_small_net, small_net

import retracker
from retracker.benchmarks.methods import load_method
from retracker.configuration import compose_config

FILES = ("/ada/net/resolve/main/tracker.safetensors", "/ada/net/resolve/v1/runs/other.safetensors")
FILES += ("/ada/net/resolve/refs%2Fpr%2F1/tracker.safetensors", "/ada/net/resolve/my%2Fbranch/a.safetensors")
FILES += ("/datasets/ada/clips/resolve/main/tracker.safetensors",)
ERRORS = {"/ada/private/": "RepoNotFound", "/ada/gated/": "GatedRepo", "/v9/": "RevisionNotFound"}


class Hub(BaseHTTPRequestHandler):
    def do_GET(self):
        self.server.requests.append(self.path)
        content = self.server.content if self.path in FILES else b""
        self.send_response(200 if content else 404)
        if content:
            self.send_header("X-Repo-Commit", "a" * 40)
            self.send_header("ETag", hashlib.sha256(content).hexdigest())
        else:
            codes = (code for part, code in ERRORS.items() if part in self.path)
            self.send_header("X-Error-Code", next(codes, "EntryNotFound"))
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(content)

    do_HEAD = do_GET


def allow_only(monkeypatch, address):
    """If the library ignores the stand-in, a test fails before a name is looked up or a byte is sent."""

    def guarded(original, place_of):
        def call(*args, **kwargs):
            if (place := tuple(place_of(*args))[:2]) != address:
                pytest.fail(f"the stand-in for the hub does not hold: {place} was asked for")
            return original(*args, **kwargs)

        return call

    monkeypatch.setattr(socket, "getaddrinfo", guarded(socket.getaddrinfo, lambda *place: place))
    monkeypatch.setattr(socket.socket, "connect", guarded(socket.socket.connect, lambda _, place: place))


def send_requests_to(monkeypatch, port):
    address = f"http://127.0.0.1:{port}"
    template = constants.HUGGINGFACE_CO_URL_TEMPLATE.replace(constants.ENDPOINT, address)
    assert template.startswith(address)
    monkeypatch.setattr(constants, "HUGGINGFACE_CO_URL_TEMPLATE", template)
    monkeypatch.setattr(constants, "ENDPOINT", address)


@pytest.fixture(autouse=True)
def hub(tmp_path, monkeypatch):
    with ThreadingHTTPServer(("127.0.0.1", 0), Hub) as server:
        allow_only(monkeypatch, server.server_address)
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        server.content = save_small_net(tmp_path).read_bytes()
        server.requests = []
        send_requests_to(monkeypatch, server.server_port)
        monkeypatch.setattr(constants, "HF_HUB_OFFLINE", False)
        monkeypatch.setattr(constants, "HF_HUB_DISABLE_IMPLICIT_TOKEN", True)
        monkeypatch.setenv("RETRACKER_CACHE", str(tmp_path / "cache"))
        Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    "address",
    [
        "hf://ada/net",
        "hf://ada/net/",
        "hf://ada/net@v1/runs/other.safetensors",
        "hf://models/ada/net",
        "hf://datasets/ada/clips",
        "hf://ada/net@refs/pr/1",
        "hf://models/ada/net@refs/pr/1/tracker.safetensors",
        "hf://ada/net@my%2Fbranch/a.safetensors",
    ],
)
def test_an_address_loads_the_uploaded_weights(address):
    torch.testing.assert_close(retracker.load(address).state_dict(), small_net().state_dict())


def test_a_request_that_misses_the_stand_in_is_not_sent(monkeypatch):
    with socket.create_server(("127.0.0.1", 0)) as other:
        other.setblocking(False)  # noqa: FBT003 -- it has no keyword
        send_requests_to(monkeypatch, other.getsockname()[1])
        with pytest.raises(pytest.fail.Exception, match="does not hold"):
            retracker.load("hf://ada/net")
        with pytest.raises(BlockingIOError):
            other.accept()


def test_downloaded_weights_load_offline(monkeypatch):
    online = retracker.load("hf://ada/net")
    monkeypatch.setattr(constants, "HF_HUB_OFFLINE", True)
    assert retracker.load("hf://ada/net").config == online.config


def test_an_evaluation_does_not_ask_the_hub_for_each_video(hub):
    tracker = load_method(compose_config("eval", ["ckpt=hf://ada/net@main"]).tracker).method
    hub.requests.clear()
    tracker.net()
    assert hub.requests == []


@pytest.mark.parametrize(
    ("address", "advice"),
    [
        ("hf://ada", "expected hf://USER/NAME"),
        ("hf://models/ada", "expected hf://USER/NAME"),
        ("hf://ada/net@v1/typo", "as in hf://ada/net@v1/FILE"),
        ("hf://ada/private", "if it is private, log in"),
        ("hf://ada/gated", "ask for access"),
        ("hf://ada/net@v9", "no revision v9"),
        ("hf://ada/empty", "no tracker.safetensors; name its weights"),
    ],
)
def test_a_refusal_says_what_helps(address, advice):
    with pytest.raises((FileNotFoundError, ValueError), match=advice):
        retracker.load(address)
