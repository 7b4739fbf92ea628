"""The requests that change a video's setup, share it, place it, save it and open it."""

import asyncio
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from retracker.demo.cameras import Cameras, confirm, detach, drag, shared_settings
from retracker.demo.requests import Json, json_body, positions, receive
from retracker.demo.responses import apply
from retracker.demo.sessions import Sessions
from retracker.media.files import folded
from retracker.media.labels.records import listed
from retracker.study.errors import UserError, naming
from retracker.study.project.session import Session, new_setup_key
from retracker.study.setup.links import SetupLink
from retracker.study.setup.placements import Similarity
from retracker.study.setup.setup_files import MAX_BYTES, SAMPLE_DIGITS, read_setup, setup_text, video_of
from retracker.study.setup.setups import (
    OF_ITS_VIDEO,
    Setup,
    follows_point,
    is_shared,
    taking,
    with_pixel_aspect,
    without,
)


class CameraRoutes:
    """Each acts on the setup of one video."""

    def __init__(self, sessions: Sessions, cameras: Cameras) -> None:
        self._sessions = sessions
        self._cameras = cameras
        # An edit may wait for placing, and must not be overtaken: the next one could reach another camera.
        self._turn = asyncio.Lock()
        video = "/api/sessions/{session}"
        self.routes = [
            Route(f"{video}/measuring", self.change, methods=["PUT"]),
            Route(f"{video}/ruler", self.set_scale, methods=["PUT"]),
            Route(f"{video}/camera", self.share, methods=["POST"]),
            Route(f"{video}/camera", partial(self.edit_placed, detach), methods=["DELETE"]),
            Route(f"{video}/camera/place", self.place, methods=["POST"]),
            Route(f"{video}/camera/placing", self.set_placing, methods=["PUT"]),
            Route(f"{video}/camera/drag", self.drag, methods=["POST"]),
            Route(f"{video}/camera/confirm", partial(self.edit_placed, confirm), methods=["POST"]),
            Route(f"{video}/camera/file", self.download),
            Route(f"{video}/camera/file", self.upload, methods=["PUT"]),
        ]

    async def change(self, request: Request) -> Response:
        """Change those of the setup's entries, the angles and the distances that the request names."""
        return await self._in_turn(self._change, self._session(request), await json_body(request))

    async def set_scale(self, request: Request) -> Response:
        """Without ``ends``, measure in pixels."""
        session, body = self._session(request), await json_body(request)
        for end in positions(body["ends"]) if "ends" in body else ():
            session.clip.anchor(0, *end)  # it must lie in the frame
        return await self._in_turn(self._change, session, {"scale": body if "ends" in body else None})

    def _change(self, session: Session, body: Json) -> Response:
        return self._edit(session, self._cameras.change(session, body))

    def _edit(self, session: Session, edit: Callable[[], None], **more: str) -> Response:
        with self._cameras.editing(session):
            return apply(session, edit, **more)

    async def share(self, request: Request) -> Response:
        """Name the videos that lack this one's setup, and with ``apply`` give it to them."""
        session, body = self._session(request), await json_body(request)

        def shared() -> Json:
            settings = shared_settings(session)
            alike = self._cameras.alike(session, str(body.get("named", "")))
            new = [one for one in alike if one.link.key != session.link.key]
            if body.get("apply") is True:
                self._cameras.share(session, new)
            counts = {
                "count": len(new),
                "num_named": len(alike),
                "num_sharing": len(self._cameras.sharing(session)),
            }
            return counts | {"names": listed(one.video.name for one in new), "settings": settings}

        return JSONResponse(await self._in_turn(shared))

    async def edit_placed(self, edit: Callable[[Session], None], request: Request) -> Response:
        """Make an edit that takes the setup where it lies."""
        session = self._session(request)

        def edited() -> Response:
            self._cameras.place(session)
            return apply(session, lambda: edit(session))

        return await self._in_turn(edited)

    def place(self, request: Request) -> Response:
        self._cameras.place(self._session(request))
        return JSONResponse({})

    async def set_placing(self, request: Request) -> Response:
        session, body = self._session(request), await json_body(request)
        choices = {"is_on": body.get("on") is True, "from_here": body.get("from_here") is True}
        await self._in_turn(partial(self._cameras.set_following, session, **choices))
        return JSONResponse({})

    async def drag(self, request: Request) -> Response:
        """``step`` is a factor and a shift, as complex numbers in square pixels; without it, none is left."""
        session, numbers = self._session(request), (await json_body(request)).get("step")
        try:
            step = None if numbers is None else Similarity.from_json(numbers)
            return await self._in_turn(apply, session, lambda: drag(session, step))
        except UserError:
            raise
        except (ValueError, TypeError, OverflowError) as error:
            raise UserError(f"the setup cannot be moved so ({error})") from error

    def download(self, request: Request) -> Response:
        session = self._session(request)
        clip, work = session.load()
        setup = work.measuring.applied_to(session.setup, {key: one.name for key, one in work.points.items()})
        if clip.pixel_aspect != 1:
            setup = with_pixel_aspect(setup, float(clip.pixel_aspect))
        if not (is_shared(setup) or follows_point(setup)):
            setup = self._cameras.drawn_on(session, setup)
        headers = {"content-disposition": 'attachment; filename="setup.yaml"'}
        return Response(setup_text(setup), headers=headers, media_type="text/yaml")

    async def upload(self, request: Request) -> Response:
        session = self._session(request)
        with TemporaryDirectory(dir=session.folder) as folder:
            path, name = await receive(request, Path(folder, "upload"), MAX_BYTES // 2**20)
            with naming(path, name):
                setup = await run_in_threadpool(read_setup, path)
        return await self._in_turn(self._open, session, setup, name)

    def _open(self, session: Session, setup: Setup, name: str) -> Response:
        """A file of the video's own camera changes its setup. Any other is for this video alone."""
        measuring = session.work.measuring.updated({"axes": _axes_of_points(session, setup)}, session.points)
        remark = "Press Use for other videos to share it"
        if follows_point(setup):
            setup = without(setup, ["axes", *OF_ITS_VIDEO])
        elif setup.background is None and setup.video is not None:
            try:
                setup = self._with_its_video(setup)
            except ValueError:
                remark = (
                    f"Its video {Path(str(setup.video)).name} is not open, so check that it lies right here"
                )
                setup = without(setup, OF_ITS_VIDEO[1:])
        elif setup.background is None and setup.follows_camera:
            setup = without(setup, OF_ITS_VIDEO)

        present, link = session.setup, SetupLink(new_setup_key())
        samples = {(one.video_sample or "")[:SAMPLE_DIGITS] for one in (present, setup)}
        if is_shared(present) and len(samples) == 1 and setup.video_sample:
            setup, link = taking(setup, OF_ITS_VIDEO[1:], present), session.link
            remark = "It has replaced the setup of all videos of this camera"
        changes = {"link": link, "measuring": measuring}
        return self._edit(session, lambda: session.edit(setup, **changes), remark=f"{name} is open. {remark}")

    def _with_its_video(self, setup: Setup) -> Setup:
        """An upload makes the server read no file but the open videos. Raises ValueError."""
        by_path = {one.video.path: one for one in self._sessions if one.video.path.is_file()}
        videos = [(one.video.name, path) for path, one in by_path.items()]
        return self._cameras.drawn_on(by_path[video_of(setup, videos, by_path=False)], setup)

    async def _in_turn[Answer](self, work: Callable[..., Answer], *arguments: object) -> Answer:
        async with self._turn:
            return await run_in_threadpool(work, *arguments)

    def _session(self, request: Request) -> Session:
        return self._sessions[request.path_params["session"]]


def _axes_of_points(session: Session, setup: Setup) -> Json | None:
    """A file names the point that its origin follows, which a video knows by its key."""
    if setup.axes is None or not follows_point(setup):
        return None
    keys = {folded(point.name or str(key)): key for key, point in session.points.items()}
    return vars(setup.axes) | {"origin": keys.get(folded(str(setup.axes.origin)), setup.axes.origin)}
