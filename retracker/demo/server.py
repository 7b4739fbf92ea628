"""The demo's HTTP server and its JSON API."""

import json
import mimetypes
import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from pathlib import Path
from secrets import token_hex
from socket import socket
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import urlsplit

import numpy as np
import uvicorn
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.concurrency import run_in_threadpool
from starlette.convertors import IntegerConvertor, register_url_convertor
from starlette.datastructures import Headers, MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send
from torch import nn

from retracker.demo.curves import FitChoice, curves_json, fit_json
from retracker.demo.files import (
    FORMATS,
    display_name,
    file_stem,
    measure_points,
    with_suffix,
    write_download,
    write_plot,
)
from retracker.demo.learner import Learner
from retracker.demo.points import UserError, checked_name, naming, packed_track, track_json
from retracker.demo.project import SUFFIX, Project, write_project
from retracker.demo.review import (
    detected_result,
    is_result,
    open_labels,
    open_tracks,
    read_upload,
    review_json,
)
from retracker.demo.session import Session, SessionClip, Sessions, open_clip
from retracker.demo.worker import Worker
from retracker.detection.proposals import propose
from retracker.media.fitting import TIME
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.formats import ENDINGS
from retracker.results import read_tracks
from retracker.visualize.tracks import TrackStyle

PAGE = Path(__file__).parent / "page"
MAX_JSON_MB, MAX_TABLE_MB = 1, 64
TOO_LARGE = HTTPStatus.REQUEST_ENTITY_TOO_LARGE
TEXTS = (".tsv", ".txt")  # these are read as a .csv is
MAX_STEM = 50  # characters of an upload's name that any file system takes
MAX_CURVES = 12  # at once
# The page needs nothing from anywhere else, and no other site may frame it or write to it.
HEADERS = {
    "content-security-policy": "default-src 'none'; script-src 'self'; style-src 'self'; "
    "img-src 'self' data: blob:; connect-src 'self'; base-uri 'none'; form-action 'none'; "
    "frame-ancestors 'none'",
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "no-referrer",
    "x-content-type-options": "nosniff",
}

Json = dict[str, Any]
Edit = Callable[[Session, Json], None]  # is given the request's body and the parameters of its path


class Number(IntegerConvertor):
    """A number in a URL, with a limited number of digits: int() refuses thousands."""

    regex = "[0-9]{1,19}"


register_url_convertor("number", Number())


@dataclass(kw_only=True)
class Demo:
    """The server: ``app`` is its ASGI application, which stops tracking and deletes its files on shutdown."""

    net: nn.Module
    image_size: int | None  # px; None: the net's own
    max_upload_mb: int
    hosts: frozenset[str] | None  # names it may be reached under; None: any
    clip: SessionClip | None  # opened from the start
    write_example: Callable[[Path], str]  # writes a video to try the page with; returns its name
    saved: Path | None = None  # opened from the start, too: tracks of that clip, or a project without a clip
    device: str = "auto"  # on which detectors are learnt
    detector_file: Path | None = None  # opened from the start, and applied to the first video

    def __post_init__(self) -> None:
        folder = TemporaryDirectory(prefix="retracker-demo-", ignore_cleanup_errors=True)
        self._sessions, self._worker = Sessions(Path(folder.name)), Worker(self.net, self.image_size)
        self._folder = Path(folder.name)
        self._learner = Learner(self.device, self._folder / "learning")
        if self.detector_file is not None:
            self._learner.open(self.detector_file, self.detector_file.name)
        self._first = None
        if self.clip is not None or self.saved is not None:
            with self._sessions.new_folder() as own:
                self._first = self._open_first(own)
            if self.detector_file is not None:
                self._sessions[self._first].add_detector(self._learner.detector)

        @asynccontextmanager
        async def lifespan(_: Starlette) -> AsyncIterator[None]:
            if self._first is not None and self.detector_file is not None:
                self._worker.start(self._sessions[self._first], backward=False)
            yield
            self._learner.close()
            self._worker.close()
            folder.cleanup()

        # Windows' registry may call these plain text, and browsers then refuse them.
        for suffix, kind in ((".js", "text/javascript"), (".css", "text/css"), (".html", "text/html")):
            mimetypes.add_type(kind, suffix)
        errors: dict = dict.fromkeys((UserError, HTTPException, Exception), error_response)
        self.app = Starlette(routes=self._routes(), exception_handlers=errors, lifespan=lifespan)
        self.app.add_middleware(OriginCheck, hosts=self.hosts)

    def _routes(self) -> list[Route | Mount]:
        endpoints: dict[tuple[str, str], Callable] = {  # of one session
            ("GET", ""): lambda request: self._state(request, request.path_params["session"]),
            ("DELETE", ""): self.close_session,
            ("GET", "/frames/{t:number}"): self.frame,
            ("POST", "/points/table"): self.load_points,
            ("POST", "/track"): self.track,
            ("POST", "/cancel"): self.cancel,
            ("GET", "/progress"): self.progress,
            ("GET", "/review"): lambda request: JSONResponse(review_json(self._session(request))),
            ("POST", "/learn"): self.learn,
            ("POST", "/detector"): self.apply_detector,
            ("GET", "/proposals"): self.proposals,
            ("GET", "/motion"): self.motion,
            ("GET", "/plot"): self.plot,
            ("GET", "/download/{kind}"): self.download,
            ("POST", "/project"): self.save_project,
            ("PUT", "/project"): self.load_project,
        } | {route: partial(self.edit, edit) for route, edit in EDITS.items()}
        routes: list[Route | Mount] = [
            Route("/", lambda _: FileResponse(PAGE / "index.html")),
            Mount("/page", StaticFiles(directory=PAGE)),
            Route("/api/hello", self.hello),
            Route("/api/example", self.example, methods=["POST"]),
            Route("/api/sessions", self.upload, methods=["POST"]),
            Route("/api/detector", lambda _: JSONResponse(self._learner.to_json())),
            Route("/api/detector", self.upload_detector, methods=["PUT"]),
            Route("/api/detector/stop", self.stop_learning, methods=["POST"]),
            Route("/api/detector/file", self.download_detector),
            Route("/api/detector/picture", self.report_picture),
        ]
        for (method, path), endpoint in endpoints.items():
            routes.append(Route("/api/sessions/{session}" + path, endpoint, methods=[method]))
        return routes

    def serve(self, listening: socket) -> None:
        """Serve on a listening socket until Ctrl-C."""
        config = uvicorn.Config(
            self.app, log_level="warning", access_log=False, server_header=False, timeout_graceful_shutdown=2
        )
        uvicorn.Server(config).run(sockets=[listening])

    def note_compiling(self) -> None:
        """Let the page say that the tracker is being compiled."""
        self._worker.compiling.set()

    def hello(self, _: Request) -> Response:
        formats = {kind: known.title for kind, known in FORMATS.items()}
        limits = {"max_upload_mb": self.max_upload_mb, "full": self._sessions.full}
        first = self._first if self._first in self._sessions else None
        about = {
            "session": first,
            "formats": formats,
            "label_endings": ENDINGS,
            "min_confidence": MIN_CONFIDENCE,
        }
        return JSONResponse(about | limits)

    def example(self, request: Request) -> Response:
        with self._sessions.new_folder() as folder:
            path = folder / "upload.mp4"
            return self._state(request, self._sessions.add(open_clip(path, self.write_example(path)), folder))

    async def upload(self, request: Request) -> Response:
        """Open a session for a video, or for a project with all that is in it."""
        with self._sessions.new_folder() as folder:
            path, name = await receive(request, folder / "upload", self.max_upload_mb)
            return self._state(request, await run_in_threadpool(self._open, with_suffix(path, name), name))

    def _open(self, path: Path, name: str) -> str:
        if path.suffix != SUFFIX:
            return self._sessions.add(open_clip(path, name), path.parent)
        key = self._open_project(Project(path, name), path.parent)
        path.unlink()
        return key

    def _open_first(self, folder: Path) -> str:
        if self.clip is None:
            assert self.saved is not None
            project = Project(self.saved, self.saved.name)
            beside = self.saved.parent / Path(project.video_name).name
            return self._open_project(project, folder, beside if project.is_of(beside) else None)
        key = self._sessions.add(self.clip, folder)
        if self.saved is not None:
            open_tracks(self._sessions[key], read_tracks(self.saved), self.saved.name)
        return key

    def _open_project(self, project: Project, folder: Path, video: Path | None = None) -> str:
        video = video or with_suffix(project.extract_video(folder, self._sessions.videos), project.video_name)
        clip = open_clip(video, project.video_name)
        work, _ = project.work_on(clip)
        key = self._sessions.add(clip, folder)
        self._sessions[key].restore(work, project.settings)
        return key

    def close_session(self, request: Request) -> Response:
        key = request.path_params["session"]
        # The video it was started with and those that were edited stay, for pages that come back.
        if key != self._first and key in self._sessions and not self._sessions[key].edited:
            self._sessions.close(key)
        return JSONResponse({})

    def frame(self, request: Request) -> Response:
        session = self._session(request)
        jpeg = session.frames.jpeg(session.clip, request.path_params["t"])
        cached = {"cache-control": "private, max-age=3600, immutable"}
        return Response(jpeg, headers=cached, media_type="image/jpeg")

    async def edit(self, edit: Edit, request: Request) -> Response:
        has_body = request.method != "DELETE" and not request.url.path.endswith(("/undo", "/redo"))
        session, body = self._session(request), await json_body(request) if has_body else {}
        return apply(request, session, lambda: edit(session, body | request.path_params))

    async def load_points(self, request: Request) -> Response:
        """Add the points of a table (t, x, y and perhaps name), or of saved tracks.

        Of those, only the queries are taken, unless the request asks for ``tracks``.
        """
        session, wants_tracks = self._session(request), request.query_params.get("tracks") == "1"
        max_mb = max(MAX_TABLE_MB, self.max_upload_mb) if wants_tracks else MAX_TABLE_MB
        with TemporaryDirectory(dir=session.folder) as folder:
            path, name = await receive(request, Path(folder, "upload"), max_mb)
            ending = Path(name).suffix.lower()
            ending = ending if ending in ENDINGS and ending not in TEXTS else ".csv"
            path = path.rename(path.with_name(file_stem(name)[:MAX_STEM] + ending))  # readers look at it
            with naming(path, name):
                if wants_tracks and is_result(path):
                    add = partial(open_tracks, session, await run_in_threadpool(read_tracks, path), name)
                else:
                    add = partial(
                        open_labels, session, await run_in_threadpool(read_upload, path, session.clip)
                    )
                return await run_in_threadpool(apply, request, session, add)

    async def track(self, request: Request) -> Response:
        session, body = self._session(request), await json_body(request)
        self._worker.start(session, backward=body.get("backward") is True, check=body.get("check") is True)
        return JSONResponse(progress_of(session))

    def cancel(self, request: Request) -> Response:
        self._session(request).job.cancel()
        return JSONResponse({})

    def progress(self, request: Request) -> Response:
        return JSONResponse(progress_of(self._session(request), query_numbers(request, "since", 0)[0]))

    async def learn(self, request: Request) -> Response:
        session, body = self._session(request), await json_body(request)
        await run_in_threadpool(self._learner.start, session, again=body.get("again") is True)
        return JSONResponse(self._learner.to_json())

    async def apply_detector(self, request: Request) -> Response:
        return await self.edit(lambda session, _: session.add_detector(self._learner.detector), request)

    def stop_learning(self, _: Request) -> Response:
        self._learner.stop()
        return JSONResponse(self._learner.to_json())

    async def upload_detector(self, request: Request) -> Response:
        with TemporaryDirectory(dir=self._folder) as folder:
            upload = await receive(request, Path(folder, "upload"), max(MAX_TABLE_MB, self.max_upload_mb))
            await run_in_threadpool(self._learner.open, *upload)
        return JSONResponse(self._learner.to_json())

    def download_detector(self, _: Request) -> Response:
        path = self._folder / token_hex(8)
        self._learner.detector.save(path)
        name = f"{file_stem(self._learner.name)}.safetensors"
        return FileResponse(path, filename=name, background=BackgroundTask(path.unlink))

    def report_picture(self, _: Request) -> Response:
        if self._learner.picture is None:
            raise UserError("only a detector that was learnt here has a picture", HTTPStatus.NOT_FOUND)
        return FileResponse(self._learner.picture)

    def proposals(self, request: Request) -> Response:
        """The frames that are most worth labelling."""
        result = detected_result(self._session(request))
        return JSONResponse({"frames": propose(result)})

    def motion(self, request: Request) -> Response:
        """The curves of some points and of all angles, from the first chosen frame on; null where hidden."""
        session, keys = self._session(request), query_numbers(request, "points")[:MAX_CURVES]
        with session.lock:
            work, measurement = session.work, measure_points(session, keys)
        reply = {"unit": session.clip.scale(work.ruler).unit, "first": work.span.start}
        if measurement is None:
            return JSONResponse(reply | {"points": {}, "angles": []})
        quantity, against = request.query_params.get("quantity"), request.query_params.get("against", TIME)
        if quantity and (choice := fit_choice(request)):
            reply["fit"] = fit_json(measurement, quantity, against, choice)
        return JSONResponse(reply | curves_json(measurement, keys, quantity, against))

    def plot(self, request: Request) -> Response:
        """A quantity of some points as a picture for a report."""
        session, quantity = self._session(request), request.query_params.get("quantity", "")
        keys, against = (
            query_numbers(request, "points")[:MAX_CURVES],
            request.query_params.get("against", TIME),
        )
        path = write_plot(session, quantity, keys, against, fit_choice(request))
        return send_and_delete(path, session, f"_{quantity}.png")

    def download(self, request: Request) -> Response:
        """The tracks as a file; a video is drawn as the page shows it."""
        session, kind = self._session(request), request.path_params["kind"]
        trail = query_numbers(request, "trail", TrackStyle.trail)[0]
        hidden = "skip" if request.query_params.get("hidden") == "0" else "ring"
        style = TrackStyle(trail=trail, dimming=0, hidden=hidden)
        measured = request.query_params.get("measured") == "1"
        percent = query_numbers(request, "min_confidence_percent", round(100 * MIN_CONFIDENCE))[0]
        path = write_download(session, kind, style, measured=measured, min_confidence=min(percent, 100) / 100)
        return send_and_delete(path, session, f"_tracks{FORMATS[kind].ending}")

    async def save_project(self, request: Request) -> Response:
        session, body = self._session(request), await json_body(request)
        if not isinstance(body.get("settings"), dict):
            raise UserError("settings: expected an object")
        limit = self.max_upload_mb * 2**20 if body.get("film") is True else 0
        with naming(session.clip.path, session.clip.name):
            path, with_video = await run_in_threadpool(write_project, session, body["settings"], limit)
        return send_and_delete(path, session, SUFFIX, {"retracker-film": str(int(with_video))})

    async def load_project(self, request: Request) -> Response:
        """Load a project without a video into an open session."""
        session = self._session(request)
        with TemporaryDirectory(dir=session.folder) as folder:
            upload = await receive(request, Path(folder, "upload"), self.max_upload_mb)
            project = await run_in_threadpool(Project, *upload)
            work, remark = await run_in_threadpool(project.work_on, session.clip)
        session.restore(work, project.settings)
        return JSONResponse({"remark": remark})

    def _session(self, request: Request) -> Session:
        return self._sessions[request.path_params["session"]]

    def _state(self, request: Request, key: str) -> Response:
        """All that a page needs to show a session; of the points, those changed ``since`` a revision."""
        session, since = self._sessions[key], query_numbers(request, "since", 0)[0]
        with session.lock:
            clip = session.clip
            state = _changes(request, session, since) | {"session": key, "settings": session.settings}
        video = {"name": clip.name, "height": clip.size[0], "width": clip.size[1], "times": clip.times}
        video |= {"num_frames": clip.num_frames, "fps": clip.fps, "pixel_aspect": float(clip.pixel_aspect)}
        video |= {"slowdown": clip.slowdown, "lacks_rate": clip.lacks_rate}
        return JSONResponse(state | video | {"job": progress_of(session)})


# Edits.


def add_points(session: Session, body: Json) -> None:
    if "grid" in body:
        session.add_grid(integer(body, "t"), integer(body, "grid"))
    else:
        session.add(integer(body, "t"), _positions(body.get("points")))


def correct_point(session: Session, body: Json) -> None:
    session.correct(body["point"], integer(body, "t"), *_positions([body.get("xy")]))


def fix_point(session: Session, body: Json) -> None:
    """Without a point in the path, add one."""
    key = integer(body, "point") if "point" in body else None
    session.fix(integer(body, "t"), _positions([body.get("xy")])[0], key)


def rename_point(session: Session, body: Json) -> None:
    session.rename(body["point"], checked_name(body.get("name")))


def set_ruler(session: Session, body: Json) -> None:
    """Without ``ends``, measure in px."""
    if "ends" not in body:
        return session.edit(ruler=None)
    ends, length = _positions(body["ends"]), body.get("length")
    if len(ends) != 2 or type(length) not in (int, float):
        raise UserError("expected two ends and their distance")
    session.edit(ruler=session.clip.ruler(ends[0], ends[1], body["length"], str(body.get("unit"))))


def set_measuring(session: Session, body: Json) -> None:
    """Change those of the choices that the request names."""
    session.edit(measuring=session.work.measuring.updated(body, session.points))


def mark_wrong(session: Session, body: Json) -> None:
    if not isinstance(body.get("stretches"), list):
        raise UserError("stretches: expected pairs of frames [first, last]")
    session.mark_wrong(body["point"], body["stretches"])


EDITS: dict[tuple[str, str], Edit] = {
    ("POST", "/points"): add_points,
    ("DELETE", "/points"): lambda session, _: session.edit(points={}),
    ("PUT", "/points/{point:number}"): correct_point,
    ("DELETE", "/points/{point:number}"): lambda session, body: session.remove(body["point"]),
    ("PUT", "/points/{point:number}/name"): rename_point,
    ("PUT", "/points/{point:number}/wrong"): mark_wrong,
    ("POST", "/points/fixed"): fix_point,
    ("PUT", "/points/{point:number}/fixed"): fix_point,
    ("DELETE", "/points/{point:number}/fixed"): lambda session, body: session.release(body["point"]),
    ("POST", "/confirm"): lambda session, body: session.confirm(integer(body, "t")),
    ("PUT", "/span"): lambda session, body: session.set_span(integer(body, "first"), integer(body, "last")),
    ("PUT", "/ruler"): set_ruler,
    ("PUT", "/measuring"): set_measuring,
    ("POST", "/undo"): lambda session, _: session.revert("undo"),
    ("POST", "/redo"): lambda session, _: session.revert("redo"),
}


def apply(request: Request, session: Session, edit: Callable[[], None]) -> Response:
    """Make an edit, and respond with what changed ``since`` the previous revision."""
    with session.lock:
        since = session.revision
        edit()
        return JSONResponse({"since": since, **_changes(request, session, since)})


# Requests. Each function raises UserError for an invalid one.


async def body_chunks(request: Request, max_mb: int, name: str) -> AsyncIterator[bytes]:
    too_large = UserError(f"{name}: is larger than {max_mb} MB, which is the limit here", TOO_LARGE)
    length, declared = 0, request.headers.get("content-length", "")
    if declared.isdigit() and int(declared) > max_mb * 2**20:
        raise too_large
    async for chunk in request.stream():
        if (length := length + len(chunk)) > max_mb * 2**20:
            raise too_large
        yield chunk


async def receive(request: Request, path: Path, max_mb: int) -> tuple[Path, str]:
    """Store an upload at ``path``; returns that and the upload's display name."""
    name = display_name(request.query_params.get("name", ""))
    with path.open("wb") as file:
        async for chunk in body_chunks(request, max_mb, name):
            file.write(chunk)
    if not path.stat().st_size:
        raise UserError(f"{name}: is empty (0 bytes)")
    return path, name


async def json_body(request: Request) -> Json:
    content = b"".join([chunk async for chunk in body_chunks(request, MAX_JSON_MB, "this request")])
    with suppress(ValueError, RecursionError):  # no JSON, no UTF-8, nested too deeply
        if isinstance(body := json.loads(content), dict):
            return body
    raise UserError("expected a JSON object")


def integer(body: Json, name: str) -> int:
    if type(body.get(name)) is not int:
        raise UserError(f"{name}: expected a whole number")
    return body[name]


def _positions(value: Any) -> list[list[float]]:
    with suppress(TypeError, ValueError, OverflowError):  # no pairs, or integers beyond any float
        if value and all(type(number) in (int, float) for pair in value for number in pair):
            return [[float(x), float(y)] for x, y in value]
    raise UserError("points: expected pairs of numbers [x, y]")


def query_numbers(request: Request, name: str, *default: Any) -> list[int]:
    """The comma-separated numbers of a query parameter; anything else in it is ignored."""
    words = request.query_params.get(name, "").split(",")
    return [int(word) for word in words if re.fullmatch(Number.regex, word)] or list(default)


def fit_choice(request: Request) -> FitChoice | None:
    if not (model := request.query_params.get("fit")):
        return None
    subject, frames = query_numbers(request, "subject"), query_numbers(request, "frames")
    if (len(subject), len(frames)) != (1, 2):
        raise UserError("fit: expected a subject, and a first and a last frame")
    return FitChoice(model, subject[0], (frames[0], frames[1]))


# Responses.


def _changes(request: Request, session: Session, since: int) -> Json:
    """The state of the work, with the tracks of only those points that changed after a revision."""
    changed, work = [], session.work
    for point in session.changed_since(since):
        about = {"id": point.key, "name": point.name, "colour": point.colour, "anchors": point.anchors}
        about |= {"wrong": point.wrong, "kind": point.kind, "predicted": [one.t for one in point.predicted]}
        if "retracker-packed" in request.headers:
            changed.append(about | packed_track(point.track))
        else:
            frames = np.flatnonzero(point.track["known"])
            about |= {"stale": np.flatnonzero(point.track["stale"]).tolist(), "t": frames.tolist()}
            changed.append(about | track_json(point.track[frames]))
    return {
        "order": list(work.points),
        "changed": changed,
        "span": [work.span[0], work.span[-1]],
        "ruler": work.ruler and work.ruler._asdict(),
        "measuring": work.measuring.to_json(),
        "revision": session.revision,
        **{direction: bool(steps) for direction, steps in session.history.items()},
    }


def progress_of(session: Session, since: int = 0) -> Json:
    return session.job.poll(since) | {"revision": session.revision, "num_frames": session.clip.num_frames}


def send_and_delete(path: Path, session: Session, ending: str, headers: dict | None = None) -> Response:
    """A temporary file as a download that is named after the video."""
    delete = BackgroundTask(path.unlink, missing_ok=True)
    return FileResponse(
        path, filename=file_stem(session.clip.name) + ending, headers=headers, background=delete
    )


async def error_response(_: Request, error: Exception) -> Response:
    if isinstance(error, UserError):
        return JSONResponse({"error": str(error)}, error.status)
    if isinstance(error, HTTPException):
        return JSONResponse({"error": error.detail}, error.status_code)
    message = f"the server failed ({type(error).__name__}); its terminal says more"
    return JSONResponse({"error": message}, HTTPStatus.INTERNAL_SERVER_ERROR)


class OriginCheck:
    """Refuses cross-site writes (CSRF) and, with ``hosts``, other Host headers (DNS rebinding)."""

    def __init__(self, app: ASGIApp, hosts: frozenset[str] | None) -> None:
        self._app, self._hosts = app, hosts

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
                headers.setdefault("cache-control", "no-store")
            await send(message)

        reason = self._objection(scope["method"], Headers(scope=scope)) if scope["type"] == "http" else None
        app = self._app if reason is None else JSONResponse({"error": reason}, HTTPStatus.FORBIDDEN)
        await app(scope, receive, send_with_headers)

    def _objection(self, method: str, headers: Headers) -> str | None:
        host, name = headers.get("host", ""), None
        with suppress(ValueError):  # no host at all, such as "[half"
            name = urlsplit(f"//{host}").hostname
        if self._hosts is not None and name not in self._hosts:
            return "this page is not reached under that name"
        # Browsers write this one, and no page can. It holds behind a proxy, too, which may send its own Host.
        site, origin = headers.get("sec-fetch-site"), headers.get("origin")
        own = origin is None or origin.partition("://")[2] == host
        if method in ("GET", "HEAD") or site == "same-origin" or (site in (None, "none") and own):
            return None
        return "another site's page may change nothing here"
