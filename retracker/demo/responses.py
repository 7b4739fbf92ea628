"""The responses of the browser app's server."""

import json
from collections.abc import Callable
from dataclasses import replace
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
from retracker.study.setup.entries import ENTRIES, setup_entries
from retracker.study.setup.setups import OF_ITS_VIDEO, has_unit, is_shared, without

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
        changed.append(about | packed_track(point.shown))
    return {
        "order": list(work.points),
        "colours": colours_of(work),
        "changed": changed,
        "span": [work.span[0], work.span[-1]],
        "chosen": work.chosen,
        "measuring": measuring_json(session),
        "revision": session.revision,
        **{direction: bool(steps) for direction, steps in session.history.items()},
    }


def measuring_json(session: Session) -> Json:
    """The setup's entries in this video's pixels, its placing, and the angles and distances."""
    work = session.work
    setup, link = work.measuring.applied_to(session.setup), work.link
    camera = {
        "is_shared": is_shared(setup),
        "follows": setup.follows_camera,
        "has_background": setup.background is not None,
        "state": link.state(setup),
        "holds": link.holds(setup),
        "is_due": link.is_due(setup, work.chosen),
        "keeps_scale": link.placement(setup, None).keeps_scale,
    }
    placed = without(session.placed_setup, OF_ITS_VIDEO)
    entries = setup_entries(placed if has_unit(placed) else replace(placed, scale=None))
    unstated: Json = {name: None for name in ENTRIES if name not in OF_ITS_VIDEO} | {"zones": []}
    return work.measuring.to_json() | unstated | entries | {"camera": camera}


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
    """Send a file and delete it."""
    return FileResponse(
        path, headers=remarks_header(remarks), filename=name, background=BackgroundTask(path.unlink)
    )


def remarks_header(remarks: list[str]) -> dict[str, str]:
    """The page shows these after a download."""
    return {"retracker-remarks": json.dumps(remarks)}
