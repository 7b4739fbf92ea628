"""The requests that share a camera's setup among videos, place it, and save it."""

from dataclasses import replace

from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from retracker.demo.cameras import Cameras, shared_settings
from retracker.demo.requests import json_body
from retracker.demo.responses import apply
from retracker.demo.sessions import Sessions
from retracker.media.files import sample_of
from retracker.media.labels.records import listed
from retracker.study.errors import UserError, naming
from retracker.study.project.session import Session
from retracker.study.project.video_setups import VideoSetup
from retracker.study.setup.placements import Placement
from retracker.study.setup.setup_files import setup_text


class CameraRoutes:
    """Each acts on the setup of one video."""

    def __init__(self, sessions: Sessions, cameras: Cameras) -> None:
        self._sessions = sessions
        self._cameras = cameras
        path = "/api/sessions/{session}/camera"
        self.routes = [
            Route(path, self.share, methods=["POST"]),
            Route(path, self.detach, methods=["DELETE"]),
            Route(f"{path}/place", self.place, methods=["POST"]),
            Route(f"{path}/placing", self.set_placing, methods=["PUT"]),
            Route(f"{path}/drag", self.drag, methods=["POST"]),
            Route(f"{path}/file", self.download),
        ]

    async def share(self, request: Request) -> Response:
        """Name the videos of this one's camera, and with ``apply`` give them its setup."""
        session, body = self._session(request), await json_body(request)
        settings = await run_in_threadpool(shared_settings, session)
        others = await run_in_threadpool(self._cameras.alike, session, str(body.get("named", "")))
        if body.get("apply") is True:
            await run_in_threadpool(self._cameras.share, session, others)
        names = listed(one.video.name for one in others)
        return JSONResponse({"count": len(others), "names": names, "settings": settings})

    def detach(self, request: Request) -> Response:
        session = self._session(request)
        return apply(session, lambda: self._cameras.detach(session))

    def place(self, request: Request) -> Response:
        self._cameras.place(self._session(request))
        return JSONResponse({})

    async def set_placing(self, request: Request) -> Response:
        session, body = self._session(request), await json_body(request)
        choices = {"is_on": body.get("on") is True, "from_here": body.get("from_here") is True}
        await run_in_threadpool(self._cameras.set_following, session, **choices)
        return JSONResponse({})

    async def drag(self, request: Request) -> Response:
        """``step`` is a factor and a shift, as complex numbers in square pixels; without it, none is left."""
        session, numbers = self._session(request), (await json_body(request)).get("step")
        try:
            step = None if numbers is None else Placement.from_json(numbers)
            return await run_in_threadpool(apply, session, lambda: self._cameras.drag(session, step))
        except UserError:
            raise
        except (ValueError, TypeError, OverflowError) as error:
            raise UserError(f"the setup cannot be moved so ({error})") from error

    def download(self, request: Request) -> Response:
        session = self._session(request)
        self._cameras.place(session)
        clip, work = session.load()
        own = VideoSetup(work.ruler, work.measuring)
        names = {key: point.name or key for key, point in work.points.items()}
        setup = own.for_table(float(clip.pixel_aspect), names)
        if not own.measuring.followed and (own.camera is None or own.camera.follows):
            with naming(clip.path, clip.name):
                setup = replace(setup, video=clip.name, video_sample=sample_of(clip.path))
        headers = {"content-disposition": 'attachment; filename="setup.yaml"'}
        return Response(setup_text(setup), headers=headers, media_type="text/yaml")

    def _session(self, request: Request) -> Session:
        return self._sessions[request.path_params["session"]]
