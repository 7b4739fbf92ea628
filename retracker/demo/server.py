"""The demo's HTTP server and its JSON API."""

import mimetypes
import os
import signal
from collections.abc import AsyncIterator, Callable
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from secrets import token_hex
from socket import socket
from tempfile import TemporaryDirectory
from threading import current_thread, main_thread

import uvicorn
from starlette.applications import Starlette
from starlette.background import BackgroundTask
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, Response
from starlette.routing import Mount, Route
from starlette.staticfiles import StaticFiles
from torch import nn

from retracker import host
from retracker.demo.archives import write_archive
from retracker.demo.autosave import Autosave, claimed
from retracker.demo.batches import Batches
from retracker.demo.camera_routes import CameraRoutes
from retracker.demo.cameras import Cameras
from retracker.demo.curves import curves_json, fit_json
from retracker.demo.deeplabcut_project import write_deeplabcut_project
from retracker.demo.downloads import (
    FORMATS,
    Download,
    abandoned_points,
    measure_points,
    remarks_on,
    unit_of,
    write_download,
    write_plot,
)
from retracker.demo.edits import EDITS, Edit, set_labels
from retracker.demo.folders import open_folder, source_of
from retracker.demo.homes import homes_of, new_home, note_download, remove_unused
from retracker.demo.middleware import OriginCheck, SaveFirst
from retracker.demo.opened_points import remark_on_names, remark_on_video
from retracker.demo.requests import fit_choice, integer, json_body, query_numbers, receive
from retracker.demo.responses import (
    apply,
    changes_json,
    error_response,
    progress_of,
    remarks_header,
    send_and_delete,
    send_archive,
)
from retracker.demo.summary import SummaryRoutes
from retracker.demo.uploads import MAX_STEM, file_stem, with_suffix
from retracker.demo.worker import Worker
from retracker.demo.workspace import Workspace
from retracker.media.fitting import TIME
from retracker.media.folders import VIDEO_ENDINGS
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.formats import ENDINGS
from retracker.media.labels.formats.deeplabcut import read_configuration
from retracker.media.labels.formats.project import PROJECT, SUFFIX, project_file
from retracker.media.labels.records import listed
from retracker.media.video import read_frames
from retracker.results import read_dense_tracks
from retracker.study.batch.states import ResultStates
from retracker.study.errors import Conflict, NotFound, UserError, naming
from retracker.study.project.clips import SessionClip, jpeg_of, open_clip
from retracker.study.project.opened_tracks import (
    is_result,
    open_labels,
    open_tracks,
    read_upload,
    review_json,
)
from retracker.study.project.pairing import REPLACED, is_replaced
from retracker.study.project.project_file import Project
from retracker.study.project.saved_study import results_folder
from retracker.study.project.session import Session
from retracker.study.project.sources import scheme_of
from retracker.visualize.tracks import TrackStyle

PAGE = Path(__file__).parent / "page"
MAX_TABLE_MB = 64
TEXTS = (".tsv", ".txt")  # these are read as a .csv is
MAX_CURVES = 12  # of a saved plot
MAX_VALUES = 500_000  # points times frames that the page plots, if that is more than MAX_CURVES points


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
    detector_file: Path | None = None  # opened from the start, and applied to the first videos
    videos: Path | None = None  # in place of a clip: a folder of videos, or a project of DeepLabCut or SLEAP
    save_in: Path | None = None  # without those, a folder for the work is made here; None: nothing is kept
    ckpt: str = "tiny"  # the weights of the net, for the batch

    def __post_init__(self) -> None:
        if self.saved is not None and self.clip is None:
            self.videos = source_of(self.saved)
        self.on_earlier_work = self._return_to_work()
        with ExitStack() as stack:
            self._open_workspace(stack)
            self.remarks = self._open_first()  # on what could not be opened
            self._cameras.add_backgrounds()
            applies = self.detector_file is not None and self._open_first_detector(self.detector_file)
            shutdown = stack.pop_all()
        self._first = next((key for key, one in self._sessions.by_key.items() if not one.fault), None)

        @asynccontextmanager
        async def lifespan(_: Starlette) -> AsyncIterator[None]:
            if self._autosave:
                self._autosave.start()
                self._workspace.publisher.start()
                shutdown.callback(self._autosave.close)
                shutdown.callback(self._workspace.publisher.close)
                shutdown.callback(self._autosave.save)
            for part in (self._batches, self._worker, self._learner):  # their last work is saved, too
                shutdown.callback(part.close)
            with shutdown:
                if applies:
                    self._apply_first_detector()
                yield

        # Windows' registry may call these plain text, and browsers then refuse them.
        for suffix, kind in ((".js", "text/javascript"), (".css", "text/css"), (".html", "text/html")):
            mimetypes.add_type(kind, suffix)
        errors: dict = dict.fromkeys((UserError, HTTPException, Exception), error_response)
        self.app = Starlette(routes=self._routes(), exception_handlers=errors, lifespan=lifespan)
        if self._autosave:
            self.app.add_middleware(
                SaveFirst, steps=[self._autosave.save, self._workspace.publisher.write_small]
            )
        self.app.add_middleware(OriginCheck, hosts=self.hosts)

    def _return_to_work(self) -> str:
        """Open the folder that has the later work on the given file, if there is one. Return a remark."""
        self._origin = self.saved or (self.clip.path if self.clip else None)
        if self._origin is None or self.save_in is None or self.videos is not None:
            return ""
        name, homes = self._origin.name, homes_of(self._origin, self.detector_file, self.save_in)
        self.videos = next((home for home, is_later in homes.items() if is_later), None)
        if self.videos is not None:
            advice = f"to start again from that file, rename {self.videos} to a name such as old-work"
            return f"going on with your work on {name}; {advice}"
        return f"your earlier work on {name} is in {listed(map(str, homes))}" if homes else ""

    def _open_workspace(self, stack: ExitStack) -> None:
        folder = TemporaryDirectory(prefix="retracker-demo-", ignore_cleanup_errors=True)
        self._folder = Path(stack.enter_context(folder))
        self.project = self.videos and project_file(self.videos)  # to which the work is saved
        if self.project is None and self.save_in is not None:
            # Beside a project, its work is found again from any directory.
            beside = [self.saved.parent] if self.saved and self.clip is None else []
            made = new_home([*beside, self.save_in], self._origin, self.detector_file)
            self.project = made / PROJECT
            stack.callback(lambda: remove_unused(made, self._workspace.uploads))
        if self.project:
            stack.enter_context(claimed(self.project))
        home = self.project.parent.resolve() if self.project else self._folder
        out = results_folder(self.project or home / PROJECT)
        if not (out.exists() or os.access(home, os.W_OK)):
            out = self._folder / out.name
        results = ResultStates(out, self.ckpt, self.device)
        stack.callback(results.close)
        self._workspace = Workspace(self._folder, self.device, home, results)
        self._sessions, self._learner = self._workspace.sessions, self._workspace.learner
        self._batches = Batches(self._workspace)
        self._cameras = Cameras(self._workspace)
        self._worker = Worker(self.net, self.image_size)

    def _routes(self) -> list[Route | Mount]:
        endpoints: dict[tuple[str, str], Callable] = {  # of one session
            ("GET", ""): lambda request: self._state(request, request.path_params["session"]),
            ("DELETE", ""): self.close_session,
            ("GET", "/frames/{t:number}"): self.frame,
            ("POST", "/points/table"): self.load_points,
            ("PUT", "/labels"): self.label,
            ("POST", "/track"): self.track,
            ("POST", "/spread"): self.spread,
            ("POST", "/cancel"): self.cancel,
            ("GET", "/progress"): self.progress,
            ("GET", "/review"): lambda request: JSONResponse(review_json(self._session(request))),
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
            Route("/api/workspace", self.overview),
            Route("/api/workspace/scheme", self.set_scheme, methods=["PUT"]),
            Route("/api/workspace/scheme/file", self.upload_scheme, methods=["PUT"]),
            Route("/api/workspace/suggestions", self.suggest, methods=["POST"]),
            Route("/api/workspace/dispute", self.decide, methods=["POST"]),
            Route("/api/workspace/detect", self.detect_all, methods=["POST"]),
            Route("/api/workspace/cancel", self.cancel_all, methods=["POST"]),
            Route("/api/workspace/deeplabcut", self.download_labels),
            Route("/api/detector", lambda _: JSONResponse(self._learner.to_json())),
            Route("/api/detector", self.upload_detector, methods=["PUT"]),
            Route("/api/detector/learn", self.learn, methods=["POST"]),
            Route("/api/detector/stop", self.stop_learning, methods=["POST"]),
            Route("/api/detector/file", self.download_detector),
            Route("/api/detector/picture", self.report_picture),
            Route("/api/detector/sheet", self.sheet_of_labels),
        ]
        for (method, path), endpoint in endpoints.items():
            routes.append(Route("/api/sessions/{session}" + path, endpoint, methods=[method]))
        routes += CameraRoutes(self._sessions, self._cameras).routes
        return [*routes, *SummaryRoutes(self._workspace, self._cameras, self._worker.spread).routes]

    def serve(self, listening: socket) -> None:
        """Serve on a listening socket until Ctrl-C, or until the terminal is closed."""
        config = uvicorn.Config(
            self.app, log_level="warning", access_log=False, server_header=False, timeout_graceful_shutdown=2
        )
        server = uvicorn.Server(config)
        for number in host.signals("SIGHUP") if current_thread() is main_thread() else ():
            if signal.getsignal(number) != signal.SIG_IGN:  # as under nohup
                signal.signal(number, lambda *_: setattr(server, "should_exit", True))
        server.run(sockets=[listening])

    def note_compiling(self) -> None:
        """Let the page say that the tracker is being compiled."""
        self._worker.compiling.set()

    def hello(self, _: Request) -> Response:
        formats = {kind: known.title for kind, known in FORMATS.items()}
        limits = {"max_upload_mb": self.max_upload_mb, "full": not self._sessions.has_room(1)}
        first = self._first if self._first in self._sessions else None
        about = {
            "session": first,
            "has_remarks": bool(self.remarks),  # they name paths, so only the terminal gets them
            "formats": formats,
            "label_endings": ENDINGS,
            "video_endings": sorted(VIDEO_ENDINGS),
            "min_confidence": MIN_CONFIDENCE,
        }
        return JSONResponse(about | limits)

    def example(self, request: Request) -> Response:
        with self._sessions.new_folder() as folder:
            path = folder / "upload.mp4"
            return self._state(request, self._add_upload(path, self.write_example(path)))

    def _add_upload(self, path: Path, name: str) -> str:
        self._sessions.check_room(1)
        return self._sessions.insert(
            Session(self._workspace.kept(open_clip(path, name)), path.parent, self._sessions.setups)
        )

    async def upload(self, request: Request) -> Response:
        """Open a session for a video, or for a project with all that is in it."""
        with self._sessions.new_folder() as folder:
            path, name = await receive(request, folder / "upload", self.max_upload_mb)
            path = with_suffix(path, name)
            if path.suffix != SUFFIX:
                return self._state(request, await run_in_threadpool(self._add_upload, path, name))
            key, remark = await run_in_threadpool(lambda: self._workspace.open_project(Project(path, name)))
            await run_in_threadpool(self._cameras.add_backgrounds)
            path.unlink()
            folder.rmdir()
            return self._state(request, key, remark=remark)

    def _open_first(self) -> list[str]:
        self._autosave: Autosave | None
        if self.videos is not None:
            self._autosave, remarks = open_folder(self._workspace, self.videos)
            return remarks
        remark = ""
        if self.clip is not None:
            session = self._sessions[self._workspace.add_video(self.clip)]
            if self.saved is not None:
                result = read_dense_tracks(self.saved)
                open_tracks(session, result, self.saved.name)
                self._workspace.include_skeleton(session, result.edges)
        elif self.saved is not None:
            _, remark = self._workspace.open_project(Project(self.saved, self.saved.name), self.saved.parent)
        self._autosave = Autosave(self._workspace, self.project) if self.project else None
        return [remark] if remark else []

    def _open_first_detector(self, file: Path) -> bool:
        """Return whether it is to be applied. A folder keeps its own: that may have been learnt since."""
        if not (self.videos and self.project and self._learner.number):
            self._workspace.open_detector(file, file.name, lazily=True)
        elif not (file.is_file() and file.read_bytes() == self._learner.content):
            advice = f"to replace it, open {file.name} in the app"
            self.remarks.append(f"{self.project.name} goes on with its own detector; {advice}")
            return False
        if self._is_study:
            self._workspace.save_detector()
        return True

    @property
    def _is_study(self) -> bool:
        return self.videos is not None or len(self._sessions.by_key) > 1

    def _apply_first_detector(self) -> None:
        if self._is_study:
            self._batches.track_unfinished()
        elif self._first is not None:
            self._batches.track([self._sessions[self._first]])

    def overview(self, _: Request, **more: int) -> Response:
        autosave = self._autosave and self._autosave.to_json()
        about = self._workspace.to_json() | self._batches.to_json() | {"is_study": self._is_study}
        return JSONResponse(about | more | {"autosave": autosave})

    async def set_scheme(self, request: Request) -> Response:
        changes = await json_body(request)
        await run_in_threadpool(self._workspace.set_scheme, self._workspace.scheme.updated(changes))
        return await run_in_threadpool(self.overview, request)

    async def upload_scheme(self, request: Request) -> Response:
        """Take the names and the skeleton of DeepLabCut's config.yaml."""
        with TemporaryDirectory(dir=self._folder) as folder:
            path, name = await receive(request, Path(folder, "upload"), MAX_TABLE_MB)
            scheme = scheme_of(await run_in_threadpool(read_configuration, path))
        if not scheme.points:
            raise UserError(f"{name}: expected DeepLabCut's config.yaml, with its bodyparts")
        self._workspace.include(scheme.points, scheme.edges)
        return self.overview(request)

    async def suggest(self, request: Request) -> Response:
        await run_in_threadpool(self._workspace.suggest, integer(await json_body(request), "count"))
        return self.overview(request)

    async def decide(self, request: Request) -> Response:
        """Keep the app's version of a disputed label, or take the other program's."""
        body = await json_body(request)
        choice = {"takes_theirs": body.get("theirs") is True, "for_all": body.get("all") is True}
        cell = integer(body, "t"), (str(body.get("individual")), str(body.get("part")))
        await run_in_threadpool(self._workspace.decide, str(body.get("session")), cell, **choice)
        return JSONResponse({})

    async def label(self, request: Request) -> Response:
        return await self.edit(partial(set_labels, self._workspace.scheme), request)

    def detect_all(self, request: Request) -> Response:
        """Track all videos, or ``only`` one, with the command's batch. To ``continue`` restores no point."""
        only = request.query_params.get("only")
        sessions = [self._sessions[only]] if only else list(self._sessions)
        if replaced := next(filter(is_replaced, sessions), None):  # it would get the earlier one's labels
            raise Conflict(f"{replaced.video.name}: {REPLACED}")
        num_started = self._batches.track(sessions, restores="continue" not in request.query_params)
        return self.overview(request, num_started=num_started)

    def download_labels(self, _: Request) -> Response:
        path = self._folder / f"{token_hex(8)}.zip"
        remarks = write_deeplabcut_project(self._workspace.labelled(), self._workspace.scheme, path)
        return send_archive(path, "deeplabcut_project.zip", remarks)

    def cancel_all(self, request: Request) -> Response:
        self._batches.cancel()
        for session in self._sessions.by_key.values():
            if session.job.active:
                session.job.cancel()
        return self.overview(request)

    def close_session(self, request: Request) -> Response:
        key = request.path_params["session"]
        if self._autosave and key in self._sessions:
            self._autosave.keep_closed(self._sessions[key])
        self._workspace.close_video(key)
        return JSONResponse({})

    def frame(self, request: Request) -> Response:
        session = self._session(request)
        clip, t = session.clip, request.path_params["t"]
        jpeg = session.frames.jpeg(clip, t)
        if request.query_params.get("full") == "1":
            with naming(clip.path, clip.name):
                jpeg = jpeg_of(read_frames(clip.path, [t])[0])
        cached = {"cache-control": "private, max-age=3600, immutable"}
        return Response(jpeg, headers=cached, media_type="image/jpeg")

    async def edit(self, edit: Edit, request: Request) -> Response:
        has_body = request.method != "DELETE" and not request.url.path.endswith(("/undo", "/redo"))
        session, body = self._session(request), await json_body(request) if has_body else {}

        def edited() -> Response:
            with self._cameras.editing(session):
                return apply(session, lambda: edit(session, body | request.path_params))

        return await run_in_threadpool(edited)

    async def load_points(self, request: Request) -> Response:
        """Add the points of a table (t, x, y and perhaps name), or those of a result with their tracks."""
        session = self._session(request)
        max_mb = max(MAX_TABLE_MB, self.max_upload_mb)
        with TemporaryDirectory(dir=session.folder) as folder:
            path, name = await receive(request, Path(folder, "upload"), max_mb)
            ending = Path(name).suffix.lower()
            ending = ending if ending in ENDINGS and ending not in TEXTS else ".csv"
            path = path.rename(path.with_name(file_stem(name)[:MAX_STEM] + ending))  # readers look at it
            with naming(path, name):
                if is_result(path):
                    result = await run_in_threadpool(read_dense_tracks, path)
                    add, edges = partial(open_tracks, session, result, name), result.edges
                    remarks = []
                else:
                    labels = await run_in_threadpool(read_upload, path, session.clip)
                    add, edges = partial(open_labels, session, labels), labels.edges
                    remarks = [labels.description, remark_on_names(labels, self._workspace.scheme)]
                of_other = remark_on_video(path, name, session, self._workspace.sessions)
                remark = "; ".join(filter(None, [of_other, *remarks]))
                response = await run_in_threadpool(apply, session, add, remark=remark)
        self._workspace.include_skeleton(session, edges)
        return response

    async def track(self, request: Request) -> Response:
        session, body = self._session(request), await json_body(request)
        self._worker.start(session, backward=body.get("backward") is True, check=body.get("check") is True)
        return JSONResponse(progress_of(session))

    def spread(self, request: Request) -> Response:
        self._worker.spread(self._session(request))
        return JSONResponse({})

    def cancel(self, request: Request) -> Response:
        self._session(request).job.cancel()
        return JSONResponse({})

    def progress(self, request: Request) -> Response:
        session = self._session(request)
        self._workspace.refresh([session])
        return JSONResponse(progress_of(session, query_numbers(request, "since", 0)[0]))

    async def learn(self, request: Request) -> Response:
        """Learn the labels of all videos."""
        body = await json_body(request)
        await run_in_threadpool(
            self._learner.start,
            self._workspace.labelled(),
            self._workspace.scheme,
            again=body.get("again") is True,
            renamed=self._workspace.renamed,
        )
        return JSONResponse(self._learner.to_json())

    def stop_learning(self, _: Request) -> Response:
        self._learner.stop()
        return JSONResponse(self._learner.to_json())

    async def upload_detector(self, request: Request) -> Response:
        with TemporaryDirectory(dir=self._folder) as folder:
            upload = await receive(request, Path(folder, "upload"), max(MAX_TABLE_MB, self.max_upload_mb))
            await run_in_threadpool(self._workspace.open_detector, *upload)
        return JSONResponse(self._learner.to_json())

    def download_detector(self, _: Request) -> Response:
        path = self._folder / token_hex(8)
        self._workspace.detector.save(path)
        name = f"{file_stem(self._learner.name)}.safetensors"
        return FileResponse(path, filename=name, background=BackgroundTask(path.unlink))

    def report_picture(self, _: Request) -> Response:
        if self._learner.picture is None:
            raise NotFound("only a detector that was learnt here has a picture")
        return FileResponse(self._learner.picture)

    def sheet_of_labels(self, _: Request) -> Response:
        if (overview := self._learner.overview) is None:
            raise NotFound("the labels are drawn when learning begins")
        return FileResponse(overview.sheet)

    def motion(self, request: Request) -> Response:
        """The curves of some points and of all angles, from the first chosen frame on; null where hidden."""
        session = self._session(request)
        keys = query_numbers(request, "points")[: max(MAX_CURVES, MAX_VALUES // len(session.work.span))]
        with session.lock:
            work, measurement = session.work, measure_points(session, keys)
        reply = {"unit": unit_of(session), "first": work.span.start}
        if measurement is None:
            return JSONResponse(reply | {"points": {}, "angles": []})
        quantity = request.query_params.get("quantity", "")
        against = request.query_params.get("against", TIME)
        if choice := fit_choice(request):
            reply["fit"] = fit_json(measurement, quantity, against, choice)
        return JSONResponse(reply | curves_json(measurement, keys, quantity, against))

    def plot(self, request: Request) -> Response:
        """A quantity of some points as a picture for a report."""
        session, quantity = self._session(request), request.query_params.get("quantity", "")
        keys = query_numbers(request, "points")[:MAX_CURVES]
        against = request.query_params.get("against", TIME)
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
        min_confidence = min(percent, 100) / 100
        scheme = self._workspace.scheme

        def write(one: Session) -> Download:
            if kind == "csv":
                self._cameras.place(one)
            if request.query_params.get("spread") == "1":
                self._worker.finish_spreading(one)
            return write_download(
                one,
                kind,
                style,
                measured=measured,
                min_confidence=min_confidence,
                edges=scheme.edges,
                left_out=abandoned_points(one, scheme),
            )

        if request.query_params.get("all") == "1":
            return self._download_all(kind, write)
        download = write(session)
        remarks = remarks_header(remarks_on(download, session, self._workspace))
        return send_and_delete(download.path, session, download.ending, remarks)

    def _download_all(self, kind: str, write: Callable[[Session], Download]) -> Response:
        path, remarks = write_archive(self._workspace, kind, write)
        lines = [f"{remark} ({len(names)}): {listed(names)}" for remark, names in remarks.items()]
        return send_archive(path, "tracks.zip", lines)

    async def save_project(self, request: Request) -> Response:
        session, body = self._session(request), await json_body(request)
        if not isinstance(body.get("settings"), dict):
            raise UserError("settings: expected an object")
        limit = self.max_upload_mb * 2**20 if body.get("film") is True else 0
        with naming(session.clip.path, session.clip.name):
            path, with_video = await run_in_threadpool(self._workspace.save, body["settings"], limit)
        await run_in_threadpool(note_download, self._workspace.home, path)
        return send_and_delete(path, session, SUFFIX, {"retracker-film": str(int(with_video))})

    async def load_project(self, request: Request) -> Response:
        """Load a project without its videos, which have been opened."""
        session = self._session(request)
        with TemporaryDirectory(dir=session.folder) as folder:
            upload = await receive(request, Path(folder, "upload"), self.max_upload_mb)
            project = await run_in_threadpool(Project, *upload)
            if len(project.videos()) > 1:
                _, remark = await run_in_threadpool(self._workspace.open_project, project)
            else:
                remark = await run_in_threadpool(project.restore, session)
                await run_in_threadpool(self._workspace.open_shared, project)
        await run_in_threadpool(self._cameras.add_backgrounds)
        return JSONResponse({"remark": remark})

    def _session(self, request: Request) -> Session:
        return self._sessions[request.path_params["session"]]

    def _state(self, request: Request, key: str, **more: str) -> Response:
        """All that a page needs to show a session; of the points, those changed ``since`` a revision."""
        session, since = self._sessions[key], query_numbers(request, "since", 0)[0]
        self._workspace.refresh([session])
        with session.lock:
            clip = session.clip
            state = changes_json(session, since) | {"session": key, "settings": session.settings}
        video = {"name": clip.name, "height": clip.size[0], "width": clip.size[1], "times": clip.times}
        video |= {"num_frames": clip.num_frames, "fps": clip.fps, "pixel_aspect": float(clip.pixel_aspect)}
        video |= {"slowdown": clip.slowdown, "lacks_rate": clip.lacks_rate, "has_fps": clip.has_fps}
        return JSONResponse(state | video | more | {"job": progress_of(session)})
