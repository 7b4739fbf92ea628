"""One setup for all videos of a camera."""

from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus

from retracker.study.project.points import UserError
from retracker.study.project.session import Session
from retracker.study.project.store import size_of
from retracker.study.project.workspace import Workspace

# What belongs to a setup besides the scale: fields of ``Measuring``, and what the user is told.
OF_A_CAMERA = {"axes": "axes", "fps": "frame rate", "smoothing": "smoothing", "zones": "zones"}


def same_camera(workspace: Workspace, session: Session, pattern: str) -> list[Session]:
    """Find the other videos of this frame size whose names, with their folders, contain some text."""
    size = session.clip.size
    others = []
    for other in workspace.sessions:
        is_named = other is not session and pattern.casefold() in other.video.name.casefold()
        with suppress(UserError):  # it cannot be read
            if is_named and size_of(other) == size:
                others.append(other)
    return others


def shared_settings(session: Session) -> list[str]:
    """Name what a video can give to others. Raises UserError if that is nothing."""
    work = session.work
    if work.measuring.followed:
        raise UserError("an origin that follows a point belongs to its own video", HTTPStatus.CONFLICT)
    names = ["scale"] if work.ruler else []
    names += [name for field, name in OF_A_CAMERA.items() if getattr(work.measuring, field)]
    if not names:
        advice = "set them here first, or press this button in a video that has them"
        raise UserError(f"this video has neither a scale nor axes nor zones: {advice}", HTTPStatus.CONFLICT)
    return names


def share_setup(workspace: Workspace, session: Session, others: list[Session], *, whole: bool) -> None:
    """Give other videos the setup of one, without loading them.

    The page copies it ``whole``, so that all are measured alike. Otherwise they get only its scale and its
    axes, if it has them, which programs that were written for 0.6.0 expect.
    """
    work = session.work
    settings = {field: getattr(work.measuring, field) for field in OF_A_CAMERA}
    if not whole:
        settings = {"axes": work.measuring.axes} if work.measuring.axes else {}
    for other in others:
        other.check_idle()
    for other in others:
        with other.lock:
            own_ruler, own = workspace.store.setup_of(other)
            ruler = work.ruler if work.ruler or whole else own_ruler
            workspace.store.set_setup(other, ruler, replace(own, **settings))
