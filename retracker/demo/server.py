"""The demo's HTTP server."""

import re
from collections.abc import AsyncIterator, Callable, Coroutine, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from socket import socket
from tempfile import TemporaryDirectory
from typing import Any
from urllib.parse import urlsplit

import uvicorn
from jaxtyping import Float
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.concurrency import run_in_threadpool
from starlette.convertors import IntegerConvertor, register_url_convertor
from starlette.datastructures import Headers, MutableHeaders
from starlette.exceptions import HTTPException
from starlette.middleware import Middleware
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, Response
from starlette.routing import BaseRoute, Mount, Route
from starlette.staticfiles import StaticFiles
from starlette.types import ASGIApp, Message, Receive, Scope, Send
from torch import Tensor, nn

from retracker.demo import messages
from retracker.demo.files import FORMATS, display_name, receive, with_ending, write_download
from retracker.demo.messages import MAX_DIGITS, Body, changed_points, count_of, json_body, progress_of
from retracker.demo.points import ABSENT, UserError, checked_name, naming
from retracker.demo.project import ENDING, Project, write_project
from retracker.demo.session import Session, Sessions, UploadedVideo, open_clip
from retracker.demo.worker import Worker
from retracker.visualize.tracks import TrackStyle

PAGE = Path(__file__).parent / "page"
LONGEST_TABLE = 64 * 2**20  # bytes
FORBIDDEN, FAILED = 403, 500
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
MAX_CURVES = 12  # at once

Queries = Float[Tensor, "N 3"]  # (t, x, y)
Change = Callable[[Session, Mapping[str, Any], Body], None]  # session, path parameters, body


class NumberConvertor(IntegerConvertor):
    """A path parameter with a limited number of digits: int() refuses thousands."""

    regex = f"[0-9]{{1,{MAX_DIGITS}}}"


register_url_convertor("number", NumberConvertor())


@dataclass(frozen=True, kw_only=True)
class Settings:
    """What the server is started with."""

    net: nn.Module
    image_size: int | None = None  # px; None: the net's own
    max_upload_mb: int = 500
    hosts: frozenset[str] | None  # names it may be reached under; None: any
    clip: UploadedVideo | None = None  # opened from the start
    example: Callable[[Path], str] | None = None  # writes a video to try the page with; returns its name
    read_points: Callable[[Path], tuple[Queries, Sequence[str] | None]] | None = None  # and their names


class Demo:
    """The endpoints."""

    def __init__(self, settings: Settings, folder: TemporaryDirectory) -> None:
        self._settings, self._folder = settings, folder
        self._first: str | None = None
        self._sessions = Sessions(Path(folder.name))
        self._worker = Worker(settings.net, settings.image_size)
        if settings.clip is not None:
            with self._sessions.new_folder() as own:
                self._first = self._sessions.add(settings.clip, own)

    def close(self) -> None:
        """Stop tracking and delete all that was written."""
        self._worker.close()
        self._folder.cleanup()

    def routes(self) -> list[BaseRoute]:
        one = "/api/sessions/{session}"
        point = one + "/points/{point:number}"
        return [
            Route("/", lambda _: FileResponse(PAGE / "index.html")),
            Mount("/page", StaticFiles(directory=PAGE)),
            Route("/api/hello", self.hello),
            Route("/api/example", self.example, methods=["POST"]),
            Route("/api/sessions", self.upload, methods=["POST"]),
            Route(one, lambda request: self._state(request.path_params["session"])),
            Route(one, self.close_session, methods=["DELETE"]),
            Route(one + "/frames/{t:number}", self.frame),
            Route(one + "/points", self._changing(messages.add_points, reads=True), methods=["POST"]),
            Route(one + "/points", self._changing(lambda s, *_: s.clear()), methods=["DELETE"]),
            Route(point, self._changing(messages.correct_point, reads=True), methods=["PUT"]),
            Route(point, self._changing(lambda s, at, _: s.remove(at["point"])), methods=["DELETE"]),
            Route(point + "/name", self._changing(messages.rename_point, reads=True), methods=["PUT"]),
            Route(one + "/span", self._changing(messages.set_span, reads=True), methods=["PUT"]),
            Route(one + "/points/table", self.load_points, methods=["POST"]),
            Route(one + "/undo", self._changing(lambda s, *_: s.undo()), methods=["POST"]),
            Route(one + "/redo", self._changing(lambda s, *_: s.redo()), methods=["POST"]),
            Route(one + "/ruler", self._changing(messages.set_ruler, reads=True), methods=["PUT"]),
            Route(one + "/motion", self.motion),
            Route(one + "/track", self.track, methods=["POST"]),
            Route(one + "/cancel", self.cancel, methods=["POST"]),
            Route(one + "/progress", self.progress),
            Route(one + "/download/{kind}", self.download),
            Route(one + "/project", self.save, methods=["POST"]),
            Route(one + "/project", self.restore, methods=["PUT"]),
        ]

    def hello(self, _: Request) -> Response:
        return JSONResponse(
            {
                "session": self._first if self._first in self._sessions else None,
                "max_upload_mb": self._settings.max_upload_mb,
                "example": self._settings.example is not None,
                "formats": {kind: known.title for kind, known in FORMATS.items()},
                "full": self._sessions.full,  # another video closes one that was worked on
            }
        )

    async def upload(self, request: Request) -> Response:
        name, declared = upload_name(request), request.headers.get("content-length")
        with self._sessions.new_folder() as folder:
            path = await receive(request.stream(), declared, folder, name, self._settings.max_upload_mb)
            key = await run_in_threadpool(self._open, path, name, folder)
        return self._state(key)

    def _open(self, path: Path, name: str, folder: Path) -> str:
        """A session for a video, or for a project with all that is in it."""
        if path.suffix != ENDING:
            return self._sessions.add(open_clip(path, name), folder)
        project = Project(path, name)
        film = with_ending(project.extract_video(folder, self._sessions.films), project.film_name)
        clip = open_clip(film, project.film_name)
        work, _ = project.work_on(clip)
        path.unlink()
        key = self._sessions.add(clip, folder)
        self._sessions[key].restore(work, project.settings)
        return key

    async def load_points(self, request: Request) -> Response:
        """Add the points of a table (t, x, y and perhaps name), or of saved tracks."""
        session, name = self._session(request), upload_name(request)
        if self._settings.read_points is None:
            raise UserError("no tables are read here", ABSENT)
        with TemporaryDirectory(dir=session.folder) as folder:
            path = Path(folder, "table.npz" if name.lower().endswith(".npz") else "table.csv")
            path.write_bytes(await messages.read_body(request, LONGEST_TABLE))
            with naming(path, name):
                queries, names = await run_in_threadpool(self._settings.read_points, path)
        with session.lock:
            before, since = session.points, session.revision
            rows = [(int(t) if t % 1 == 0 else -1, x, y) for t, x, y in queries.tolist()]
            session.add_queries(rows, names and [checked_name(one) for one in names])
            return JSONResponse({"since": since, **changed_points(session, before)})

    async def restore(self, request: Request) -> Response:
        """Load a project without a video into an open session."""
        session, name = self._session(request), upload_name(request)
        with TemporaryDirectory(dir=session.folder) as folder:
            path = await receive(request.stream(), None, Path(folder), name, self._settings.max_upload_mb)
            project = await run_in_threadpool(Project, path, name)
            work, remark = await run_in_threadpool(project.work_on, session.clip)
        session.restore(work, project.settings)
        return JSONResponse({"remark": remark})

    async def save(self, request: Request) -> Response:
        session, body = self._session(request), await json_body(request)
        limit = self._settings.max_upload_mb * 2**20 if body.get("film") is True else 0
        settings = body.get("settings")
        if not isinstance(settings, dict):
            raise UserError("settings: expected an object")
        with naming(session.clip.path, session.clip.name):
            path, complete = await run_in_threadpool(write_project, session, dict(settings), limit)
        return send_and_delete(path, session, ENDING, {"retracker-film": str(int(complete))})

    def example(self, _: Request) -> Response:
        if self._settings.example is None:
            raise UserError("there is no example here", ABSENT)
        with self._sessions.new_folder() as folder:
            path = folder / "upload.mp4"
            name = self._settings.example(path)
            key = self._sessions.add(open_clip(path, name), folder)
        return self._state(key)

    def close_session(self, request: Request) -> Response:
        key = request.path_params["session"]
        # The video it was started with and those that were worked on stay, for pages that come back.
        if key != self._first and key in self._sessions and not any(self._sessions[key].history.values()):
            self._sessions.close(key)
        return JSONResponse({})

    def frame(self, request: Request) -> Response:
        session = self._session(request)
        with naming(session.clip.path, session.clip.name):
            picture = session.frames.jpeg(request.path_params["t"], session.clip.num_frames)
        keeping = {"cache-control": "private, max-age=3600, immutable"}
        return Response(picture, media_type="image/jpeg", headers=keeping)

    async def track(self, request: Request) -> Response:
        session, body = self._session(request), await json_body(request)
        self._worker.start(session, backward=body.get("backward") is True)
        return JSONResponse(progress_of(session, since=0))

    def cancel(self, request: Request) -> Response:
        session = self._session(request)
        with session.lock:
            session.job.cancel()
        return JSONResponse({})

    def progress(self, request: Request) -> Response:
        since = count_of(request.query_params.get("since", "0"))
        return JSONResponse(progress_of(self._session(request), since=since or 0))

    def motion(self, request: Request) -> Response:
        """The curves of some points."""
        session = self._session(request)
        keys = [int(key) for key in request.query_params.get("points", "").split(",") if count_of(key)]
        return JSONResponse(messages.motion_of(session, keys[:MAX_CURVES]))

    def download(self, request: Request) -> Response:
        session, kind = self._session(request), request.path_params["kind"]
        trail, hidden = count_of(request.query_params.get("trail", "")), request.query_params.get("hidden")
        style = TrackStyle(  # as the page shows its points
            trail=TrackStyle.trail if trail is None else trail,
            dimming=0,
            hidden="skip" if hidden == "0" else "ring",
        )
        path = write_download(session, kind, style)
        return send_and_delete(path, session, f"_tracks{FORMATS[kind].ending}")

    def _session(self, request: Request) -> Session:
        return self._sessions[request.path_params["session"]]

    def _state(self, key: str) -> Response:
        """All that a page needs to show a session."""
        session = self._sessions[key]
        with session.lock:
            clip = session.clip
            about = {"name": clip.name, "width": clip.size[1], "height": clip.size[0], "fps": clip.fps}
            about |= {"pixel_aspect": clip.pixel_aspect, "times": clip.times}
            about |= {"settings": session.settings}
            points = {"num_frames": clip.num_frames, **changed_points(session, {})}
        return JSONResponse({"session": key, **about, **points, "job": progress_of(session, since=0)})

    def _changing(
        self, change: Change, *, reads: bool = False
    ) -> Callable[[Request], Coroutine[Any, Any, Response]]:
        """An endpoint that applies an edit and returns the changed points; ``reads``: it has a body."""

        async def endpoint(request: Request) -> Response:
            session, body = self._session(request), await json_body(request) if reads else {}
            with session.lock:
                before, since = session.points, session.revision
                change(session, request.path_params, body)
                return JSONResponse({"since": since, **changed_points(session, before)})

        return endpoint


def upload_name(request: Request) -> str:
    return display_name(request.query_params.get("name", ""))


def send_and_delete(path: Path, session: Session, ending: str, headers: dict | None = None) -> Response:
    """A temporary file as a download that is named after the video."""
    stem = re.sub(r"[^\w.-]+", "_", Path(session.clip.name).stem).strip("._") or "video"
    delete = BackgroundTask(path.unlink, missing_ok=True)
    return FileResponse(path, filename=stem + ending, headers=headers, background=delete)


def build_app(settings: Settings) -> Starlette:
    """The application; on shutdown it stops tracking and deletes its folder."""
    demo = Demo(settings, TemporaryDirectory(prefix="retracker-demo-", ignore_cleanup_errors=True))

    @asynccontextmanager
    async def lifespan(_: Starlette) -> AsyncIterator[None]:
        yield
        demo.close()

    async def refuse(_: Request, error: Exception) -> Response:
        if isinstance(error, UserError):
            return JSONResponse({"error": str(error)}, error.status)
        if isinstance(error, HTTPException):
            return JSONResponse({"error": error.detail}, error.status_code)
        words = f"the server failed ({type(error).__name__}); its terminal says more"
        return JSONResponse({"error": words}, FAILED)

    return Starlette(
        routes=demo.routes(),
        middleware=[Middleware(OriginCheck, hosts=settings.hosts)],
        exception_handlers={UserError: refuse, HTTPException: refuse, FAILED: refuse},
        lifespan=lifespan,
    )


def serve(app: Starlette, listening: socket) -> None:
    """Serve on a listening socket until Ctrl-C."""
    config = uvicorn.Config(
        app, log_level="warning", access_log=False, server_header=False, timeout_graceful_shutdown=2
    )
    uvicorn.Server(config).run(sockets=[listening])


class OriginCheck:
    """Refuses cross-site writes (CSRF) and, with ``hosts``, other Host headers (DNS rebinding)."""

    def __init__(self, app: ASGIApp, hosts: frozenset[str] | None) -> None:
        self._app, self._hosts = app, hosts

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async def send_guarded(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                headers.update(HEADERS)
                headers.setdefault("cache-control", "no-store")
            await send(message)

        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        reason = self._objection(scope["method"], Headers(scope=scope))
        app = self._app if reason is None else JSONResponse({"error": reason}, FORBIDDEN)
        await app(scope, receive, send_guarded)

    def _objection(self, method: str, headers: Headers) -> str | None:
        host = headers.get("host", "")
        try:
            name = urlsplit(f"//{host}").hostname
        except ValueError:  # no host at all, such as "[half"
            name = None
        if self._hosts is not None and name not in self._hosts:
            return "this page is not reached under that name"
        if method in ("GET", "HEAD"):
            return None
        # Browsers write this one, and no page can. It holds behind a proxy, too, which may send its own Host.
        site, origin = headers.get("sec-fetch-site"), headers.get("origin")
        own = origin is None or origin.partition("://")[2] == host
        if site == "same-origin" or (site in (None, "none") and own):
            return None
        return "another site's page may change nothing here"
