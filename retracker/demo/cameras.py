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


def share_scale(workspace: Workspace, session: Session, others: list[Session]) -> None:
    """Give other videos the scale and the axes of one, without loading them."""
    ruler, measuring = session.work.ruler, session.work.measuring
    if measuring.followed:
        raise UserError("an origin that follows a point belongs to its own video", HTTPStatus.CONFLICT)
    for other in others:
        other.check_idle()
    for other in others:
        with other.lock:
            if other.is_loaded:
                other.edit(ruler=ruler, measuring=replace(other.work.measuring, axes=measuring.axes))
                continue
            about = other.stored or workspace.store.blank(other)
            chosen = about["measuring"] | {"axes": measuring.to_json()["axes"]}
            other.stored = about | {"ruler": ruler and ruler._asdict(), "measuring": chosen}
