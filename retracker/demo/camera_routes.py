"""The requests that share a camera's setup among videos, place it, and save it."""

from starlette.concurrency import run_in_threadpool
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from retracker.demo.requests import json_body
from retracker.demo.responses import apply, changes_json
from retracker.media.labels.records import listed
from retracker.study.project.points import UserError
from retracker.study.project.session import Session
from retracker.study.project.sessions import Sessions
from retracker.study.table.cameras import Cameras, shared_settings
from retracker.study.table.placements import Placement, Placing
from retracker.study.table.setup_files import setup_text
from retracker.study.table.video_setups import VideoSetup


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
        named, of_any_size = str(body.get("named", "")), body.get("any_size") is True
        others = await run_in_threadpool(self._cameras.alike, session, named, of_any_size=of_any_size)
        if body.get("apply") is True:
            give = self._cameras.share if body.get("whole") is True else self._cameras.copy_scale
            await run_in_threadpool(give, session, others)
        names = listed(one.video.name for one in others)
        return JSONResponse({"count": len(others), "names": names, "settings": settings})

    def detach(self, request: Request) -> Response:
        session = self._session(request)
        return apply(request, session, lambda: self._cameras.detach(session))

    def place(self, request: Request) -> Response:
        self._cameras.place(self._session(request))
        return JSONResponse({})

    async def set_placing(self, request: Request) -> Response:
        session, is_on = self._session(request), (await json_body(request)).get("on") is True
        since = session.revision
        await run_in_threadpool(self._cameras.set_placing, session, is_on=is_on)
        return await run_in_threadpool(_changes, request, session, since)

    async def drag(self, request: Request) -> Response:
        """``step`` is a factor and a shift, as complex numbers in square pixels; without it, none is left."""
        session, numbers = self._session(request), (await json_body(request)).get("step")
        try:
            step = None if numbers is None else Placement.from_json(numbers)
            return await run_in_threadpool(apply, request, session, lambda: self._cameras.drag(session, step))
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
        is_placed = not (own.measuring.followed or (own.camera and own.camera.placing is Placing.OFF))
        text = setup_text(own.for_table(float(clip.pixel_aspect), names), clip.name if is_placed else None)
        headers = {"content-disposition": 'attachment; filename="setup.yaml"'}
        return Response(text, headers=headers, media_type="text/yaml")

    def _session(self, request: Request) -> Session:
        return self._sessions[request.path_params["session"]]


def _changes(request: Request, session: Session, since: int) -> Response:
    with session.lock:
        return JSONResponse({"since": since, **changes_json(request, session, since)})
