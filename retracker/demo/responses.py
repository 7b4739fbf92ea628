"""The responses of the browser app's server."""

import json
from collections.abc import Callable
from http import HTTPStatus
from pathlib import Path

from starlette.background import BackgroundTask
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import FileResponse, JSONResponse, Response

from retracker.demo.downloads import colours_of
from retracker.demo.requests import Json, TooLarge
from retracker.demo.uploads import file_stem
from retracker.study.errors import Conflict, MissingVideo, NotFound, UserError
from retracker.study.project.points import packed_track
from retracker.study.project.session import Session

STATUSES = {
    NotFound: HTTPStatus.NOT_FOUND,
    Conflict: HTTPStatus.CONFLICT,
    MissingVideo: HTTPStatus.FAILED_DEPENDENCY,
    TooLarge: HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
}


def apply(session: Session, edit: Callable[[], None], **more: str) -> Response:
    """Make an edit, and respond with what changed ``since`` the previous revision."""
    with session.lock:
        session.load()
        since = session.revision
        edit()
        return JSONResponse({"since": since, **changes_json(session, since)} | more)


def changes_json(session: Session, since: int) -> Json:
    """The state of the work, with the tracks of only those points that changed after a revision."""
    changed, work = [], session.work
    for point in session.changed_since(since):
        about = {"id": point.key, "name": point.name, "anchors": point.anchors}
        about |= {"wrong": point.wrong, "kind": point.kind, "predicted": [one.t for one in point.predicted]}
        about |= {"individual": point.individual, "part": point.part}
        about |= {"occluded": sorted(point.occluded)}
        changed.append(about | packed_track(point.track))
    return {
        "order": list(work.points),
        "colours": colours_of(work),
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
        return JSONResponse({"error": str(error)}, STATUSES.get(type(error), HTTPStatus.BAD_REQUEST))
    if isinstance(error, HTTPException):
        return JSONResponse({"error": error.detail}, error.status_code)
    message = f"the server failed ({type(error).__name__}); its terminal says more"
    return JSONResponse({"error": message}, HTTPStatus.INTERNAL_SERVER_ERROR)


def send_archive(path: Path, name: str, remarks: list[str]) -> Response:
    """Send a file and delete it. The page shows the remarks."""
    headers = {"retracker-remarks": json.dumps(remarks)}
    return FileResponse(path, headers=headers, filename=name, background=BackgroundTask(path.unlink))
