"""Uploads, projects, and what the server refuses: in one sentence, and never with a path of its own."""

import io
import json
import mimetypes
import tempfile
import zipfile
from pathlib import Path

import numpy as np
import pytest
import torch
from packed_points import unpacked
from PIL import Image

from retracker.media.video import read_frames
from retracker.media.video_writer import write_video
from retracker.results import read_tracks
from retracker.study.project.clips import open_clip

ORIGIN = "http://localhost:7860"
SETTINGS = {"trail": "33", "hidden": False}
RULER = {"ends": [[1, 2], [9, 2]], "length": 1, "unit": "m"}


@pytest.fixture(autouse=True)
def work(tmp_path_factory, monkeypatch):
    """The folder under which the server makes its own."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path_factory.mktemp("server")))
    return Path(tempfile.tempdir)


def upload(client, content, name="a.mp4"):
    return client.post("/api/sessions", params={"name": name}, content=content)


def refused(reply, status, words):
    """The reply is one sentence with these words, and says nothing about where the server works."""
    [(key, sentence)] = reply.json().items()
    assert (reply.status_code, key) == (status, "error") and words in sentence and "\n" not in sentence
    for place in (tempfile.gettempdir(), str(Path.home()), "retracker-demo", "site-packages", "/upload"):
        assert place not in reply.text


def files(folder):
    return sorted(path.relative_to(folder).as_posix() for path in folder.rglob("*") if path.is_file())


@pytest.mark.parametrize("name", ["../../x.mp4", "..\\..\\x", "a\0b\n", "...", "x" * 500, "%2e%2e%2fx.mp4"])
def test_no_name_escapes_the_work_folder(client, clip, work, name):
    state = upload(client, clip.read_bytes(), name).json()
    [stored] = files(work)
    assert stored.startswith("retracker-demo-") and stored.endswith("/upload.mp4")
    assert not set(state["name"]) & set("/\\\0\n") and 0 < len(state["name"]) <= 80
    client.post(f"/api/sessions/{state['session']}/points", json={"t": 0, "points": [[1, 2]]})
    disposition = client.get(f"/api/sessions/{state['session']}/download/npz").headers["content-disposition"]
    assert ".." not in disposition and "/" not in disposition


def test_what_is_no_video_is_refused_and_leaves_nothing(client, clip, work):
    for content, status, words in [
        (b"x" * (2**20 + 1), 413, "a.mp4: is larger than 1 MB"),
        (iter([b"\0" * 2**16] * 17), 413, "larger than 1 MB"),  # in chunks, without a declared length
        (b"", 400, "a.mp4: is empty"),
        (b"hello, this is text", 400, "is no video"),
        (f"#EXTM3U\n#EXT-X-MEDIA-SEQUENCE:0\n#EXTINF:1,\n{clip}\n#EXT-X-ENDLIST\n", 400, "is no video"),
        (f"ffconcat version 1.0\nfile {clip}\n", 400, "is no video"),
        (b"\0\0\0\x20ftypisom" + b"\0" * 400, 400, "a.mp4: cannot be read as a video"),
        (clip.read_bytes()[: clip.stat().st_size // 2], 400, "a.mp4: cannot be read as a video"),
    ]:
        refused(upload(client, content), status, words)
        assert files(work) == []


def test_an_upload_becomes_a_session_with_the_facts_and_frames_of_the_video(client, clip):
    state = upload(client, clip.read_bytes(), "My holiday.mp4").json()
    facts = {"name": "My holiday.mp4", "width": 128, "height": 96, "fps": 8.0, "num_frames": 6, "order": []}
    assert state | facts == state == client.get(f"/api/sessions/{state['session']}").json()
    assert state["job"]["condition"] == "done"
    for t, frame in zip((3, 0, 5), read_frames(clip, (3, 0, 5)), strict=True):
        reply = client.get(f"/api/sessions/{state['session']}/frames/{t}")
        error = np.asarray(Image.open(io.BytesIO(reply.content)), np.float32) - frame.permute(1, 2, 0).numpy()
        assert reply.headers["content-type"] == "image/jpeg" and np.abs(error).mean() < 4  # JPEG's loss


BAD_REQUESTS = [  # method and path, body, status, words
    ("POST points", {"t": 0, "points": [[200, 5]]}, 400, "(200, 5) lies outside the frame of 128 x 96 px"),
    *(("POST points", {"t": t, "points": [[2, 5]]}, 400, f"no frame {t}") for t in (6, -1)),
    ("POST points", {"t": 0.5, "points": [[2, 5]]}, 400, "t: expected a whole number"),
    *(("POST points", {"t": 0, "points": [[1, y]]}, 400, "expected pairs") for y in ("2", True, 10**400)),
    *(("POST points", body, 400, "points: expected pairs") for body in ({"t": 0}, {"t": 0, "points": []})),
    ("POST points", {"t": 0, "grid": 41}, 400, "1 to 40 points a side"),
    *(("POST points", body, 400, "a JSON object") for body in ([], b"{", b"\xff\xfe", b"[" * 100_000)),
    ("POST points", b'{"t": 0, "points": [[NaN, 1]]}', 400, "lies outside"),
    ("POST points/table?name=a.csv", b"0,500,1", 400, "outside the frame"),
    ("POST points/table?name=a.csv", b"a,b", 400, "a.csv, line 1"),
    ("POST points/table?name=a.csv", b"0.5,1,1", 400, "whole frame number"),
    ("PUT points/1/name", {"name": 7}, 400, "name: expected text"),
    ("PUT points/1/name", {"name": "x" * 61}, 400, "at most 60 letters"),
    ("PUT span", {"first": 3, "last": 2}, 400, "frame of 0 to 5, got 3 to 2"),
    ("PUT span", {"first": 0, "last": 6}, 400, "frame of 0 to 5"),
    ("PUT ruler", RULER | {"ends": [[1, 2], [1, 2]]}, 400, "at least 1 px apart"),
    ("PUT ruler", RULER | {"ends": [[1, 2], [3, 900]]}, 400, "lies outside the frame"),
    ("PUT ruler", RULER | {"ends": [[1, 2]]}, 400, "two ends"),
    ("PUT ruler", b"", 400, "a JSON object"),
    ("PUT ruler", RULER | {"length": 0}, 400, "positive length"),
    ("PUT ruler", RULER | {"unit": "<b>"}, 400, "expected one of"),
    *((f"GET /{path}", b"", 404, "Not Found") for path in ("page/../server.py", "page/%2e%2e/server.py")),
    *((f"GET /api/sessions/nobody{path}", b"", 404, "no longer here") for path in ("", "/frames/0")),
    ("GET /nothing", b"", 404, "Not Found"),
    ("GET frames/6", b"", 404, "no frame 6"),
    ("GET frames/" + "9" * 5000, b"", 404, "Not Found"),  # more digits than int() reads
    ("DELETE points/7", b"", 404, "no point 7"),
    ("GET download/exe", b"", 404, "csv, mp4, npz, deeplabcut, h5, "),
]


def test_a_bad_request_is_refused_by_name_and_changes_nothing(page):
    refused(page.client.get(f"{page.url}/download/npz"), 409, "no points yet")
    page.add(0, [1, 2])
    before = page.ask("GET")
    for request, body, status, words in BAD_REQUESTS:
        method, path = request.split()
        url = path if path.startswith("/") else f"{page.url}/{path}"
        content = body if isinstance(body, bytes) else json.dumps(body)
        refused(page.client.request(method, url, content=content), status, words)
    assert page.ask("GET") == before


def test_names_beyond_the_last_query_are_ignored(page):
    np.savez(file := io.BytesIO(), queries=[[0, 5, 5.0]], names=["a", "b"])
    reply = page.client.post(f"{page.url}/points/table?name=q.npz", content=file.getvalue())
    assert [point["name"] for point in reply.json()["changed"]] == ["a"]


@pytest.mark.parametrize(
    ("origin", "site", "allowed"),
    [
        (None, None, True),  # no browser
        (ORIGIN, None, True),  # an old one
        (ORIGIN, "same-origin", True),
        ("https://demo.example", "same-origin", True),  # a proxy rewrote Host
        *((origin, None, False) for origin in ("https://evil.example", "null", "http://localhost:9999")),
        (None, "cross-site", False),
        (ORIGIN, "same-site", False),
        ("https://evil.example", "none", False),
    ],
)
def test_only_the_page_itself_may_change_something(page, origin, site, allowed):
    headers = {name: value for name, value in (("origin", origin), ("sec-fetch-site", site)) if value}
    reply = page.client.post(f"{page.url}/points", json={"t": 0, "grid": 2}, headers=headers)
    assert len(page.ask("GET")["order"]) == 4 * allowed
    if not allowed:
        refused(reply, 403, "another site's page")


@pytest.mark.parametrize("host", ["evil.example:7860", "localhost.evil.example", "[half", ""])
def test_a_foreign_host_header_is_refused(client, host):
    same = {"host": host, "origin": f"http://{host}", "sec-fetch-site": "same-origin"}
    refused(client.get("/api/hello", headers={"host": host}), 403, "not reached under that name")
    refused(client.post("/api/sessions", headers=same), 403, "not reached under that name")


def test_the_page_asks_nothing_of_other_hosts_and_every_response_forbids_it(client):
    parts = [f"/page/{file.name}" for file in (Path(__file__).parents[2] / "retracker/demo/page").iterdir()]
    for path in ("/", "/api/hello", "/api/sessions/nobody", *parts):
        reply = client.get(path)
        policy = reply.headers["content-security-policy"]
        assert "default-src 'none'" in policy and "unsafe" not in policy
        assert reply.headers["x-content-type-options"] == "nosniff"
        text = reply.text.replace("// ", "").replace("http://www.w3.org/2000/svg", "")
        assert not any(words in text for words in ("//", "style=", "onclick", "innerHTML")), path


def test_of_too_many_sessions_an_unedited_one_is_closed(client, open_page, clip, work, monkeypatch):
    monkeypatch.setattr("retracker.demo.sessions.MAX_VIDEOS", 8)
    edited, oldest, *others = (open_page(clip) for _ in range(8))
    edited.add(0, [1, 2])
    edited.ask("DELETE", "/points")  # which can be undone
    for page in others:
        page.ask("GET")
    newest = open_page(clip)
    assert [client.get(page.url).status_code for page in (edited, oldest, others[0])] == [200, 404, 200]
    assert client.get("/api/hello").json()["full"] is False and len(files(work)) == 8
    newest.ask("DELETE")
    assert len(files(work)) == 7
    for page in (*others, open_page(clip)):
        page.add(0, [1, 2])
    assert client.get("/api/hello").json()["full"] is True


def test_the_video_that_the_server_was_started_with_stays_and_nothing_is_left(make_app, clip, work):
    app = make_app(hosts=None, clip=open_clip(clip, "street.mp4"))
    with pytest.importorskip("starlette.testclient").TestClient(app) as client:
        first = client.get("/api/hello").json()["session"]
        upload(client, clip.read_bytes())
        assert client.get("/api/hello").json()["session"] == first
        assert client.get(f"/api/sessions/{first}").json()["name"] == "street.mp4"
    assert list(work.iterdir()) == []


def test_points_of_a_table_are_added_by_name(page):
    table = "frame;x;y;name\n0;10,5;20;nose\n2;30;40;tail\n3;12;21;nose\n"
    points = page.client.post(f"{page.url}/points/table?name=points.csv", content=table).json()["changed"]
    anchors = {point["name"]: point["anchors"] for point in points}
    assert anchors == {"nose": [[0, 10.5, 20], [3, 12, 21]], "tail": [[2, 30, 40]]}
    assert page.ask("POST", "/undo")["order"] == []


@pytest.fixture
def save(page):
    """Saves a project of points with names and corrections, some frames, and a scale."""
    page.add(1, [40.5, 30.25], [100, 60])
    page.ask("PUT", "/points/1/name", name="left <knee>")
    page.ask("PUT", "/span", first=1, last=4)
    page.track()
    page.correct(2, 3, [90, 40])
    page.ask("PUT", "/ruler", **RULER)

    def project(*, video):
        reply = page.client.post(f"{page.url}/project", json={"settings": SETTINGS, "film": video})
        assert reply.headers["retracker-film"] == str(int(video))
        assert 'filename="street.retracker"' in reply.headers["content-disposition"]
        return reply.content

    return project


def work_of(state):
    return [state[name] for name in ("num_frames", "order", "changed", "span")] + [
        state["measuring"] | {"camera": None}
    ]


def test_a_project_brings_back_all_that_was_done(page, save, tmp_path):
    for video in (True, False):  # without it, the open video serves
        state = unpacked(upload(page.client, save(video=video), "street.retracker").json())
        assert work_of(state) == work_of(page.ask("GET")) and not state["undo"]
        assert (state["name"], state["settings"]) == ("street.mp4", SETTINGS)
        added = page.client.post(f"/api/sessions/{state['session']}/points", json={"t": 0, "grid": 1})
        assert added.json()["order"] == [1, 2, 3]
    tracks = read_tracks(zipfile.ZipFile(io.BytesIO(save(video=False))).extract("tracks.npz", tmp_path))
    assert tracks.names == ("left <knee>", "") and tracks.tracks.shape == (6, 2, 2)


def test_without_its_video_a_project_names_it_and_takes_no_other(page, save, connect, open_page, clip):
    project, elsewhere = save(video=False), connect(hosts=None)
    refused(upload(elsewhere, project), 424, "without its video. Open street.mp4 (")
    write_video(page.folder / "other.mp4", torch.zeros(3, 3, 64, 64, dtype=torch.uint8), fps=8)
    (page.folder / "renamed.mp4").write_bytes(clip.read_bytes())
    other, renamed = (open_page(page.folder / f"{name}.mp4", elsewhere) for name in ("other", "renamed"))
    reply = elsewhere.put(f"{other.url}/project", content=project)
    refused(reply, 409, "belongs to street.mp4 with 128 x 96 px and 6 frames")
    assert elsewhere.put(f"{renamed.url}/project", content=project).json() == {"remark": ""}
    assert work_of(renamed.ask("GET")) == work_of(page.ask("GET"))


def test_what_is_no_project_is_refused(client, save):
    def changed(**about):
        with zipfile.ZipFile(io.BytesIO(project)) as old, zipfile.ZipFile(target := io.BytesIO(), "w") as new:
            for name in old.namelist():
                body = old.read(name)
                new.writestr(name, json.dumps(json.loads(body) | about) if name == "project.json" else body)
        return target.getvalue()

    project, no_query = save(video=True), [{"id": n, "name": "", "hue": 0, "anchors": []} for n in (1, 2)]
    damaged = [project[: len(project) // 2], b"PK\x03\x04" + bytes(100), changed(chosen=[3, 99])]
    for content in damaged + [changed(points=points) for points in ([{}], 7, no_query)]:
        refused(upload(client, content), 400, "is no project of ReTracker, or is damaged")
    refused(upload(client, changed(version=99)), 400, "saved by a newer ReTracker (version 99")
    scale = {"ends": [[5, 5], [5, 5]], "length": 1, "unit": "m"}
    refused(upload(client, changed(setups={"a": {"scale": scale}})), 400, "is damaged")


def test_scripts_are_served_as_such_whatever_the_system_calls_them(connect):
    mimetypes.add_type("text/plain", ".js")  # as some programs write into Windows' registry
    assert connect(None).get("/page/app.js").headers["content-type"].startswith("text/javascript")
