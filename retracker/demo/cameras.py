"""One scale and one set of axes for all videos of a camera."""

from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus

from retracker.demo.points import UserError
from retracker.demo.session import Session
from retracker.demo.store import size_of
from retracker.demo.workspace import Workspace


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
    names = [name for name, value in (("scale", work.ruler), ("axes", work.measuring.axes)) if value]
    if not names:
        advice = "set them here first, or press this button in a video that has them"
        raise UserError(f"this video has neither a scale nor axes: {advice}", HTTPStatus.CONFLICT)
    return names


def share_scale(workspace: Workspace, session: Session, others: list[Session]) -> None:
    """Give other videos the scale and the axes of one, without loading them. They keep what it lacks."""
    ruler, measuring = session.work.ruler, session.work.measuring
    for other in others:
        other.check_idle()
    for other in others:
        with other.lock:
            if other.is_loaded:
                own = other.work
                axes = measuring.axes or own.measuring.axes
                other.edit(ruler=ruler or own.ruler, measuring=replace(own.measuring, axes=axes))
                continue
            about = other.stored or workspace.store.blank(other)
            stored_axes = measuring.to_json()["axes"] or about["measuring"].get("axes")
            other.stored = about | {
                "ruler": ruler._asdict() if ruler else about["ruler"],
                "measuring": about["measuring"] | {"axes": stored_axes},
            }
