"""The demo's JSON API: parsing requests and building responses."""

import json
from collections.abc import Mapping, Sequence
from math import isfinite
from typing import Any

import numpy as np
from starlette.requests import Request

from retracker.demo.files import result_of
from retracker.demo.points import TOO_LARGE, Point, UserError, checked_name
from retracker.demo.project import ruler_of
from retracker.demo.session import Job, Session
from retracker.demo.worker import rounded
from retracker.inference.motion import measure

MAX_DIGITS = 19  # of a counter
LONGEST_BODY = 2**20  # bytes
MAX_FRAMES = 200  # in one answer

Body = Mapping[str, Any]


async def read_body(request: Request, limit: int) -> bytes:
    """Raises UserError if it has more bytes than ``limit``."""
    chunks, length = [], 0
    async for chunk in request.stream():
        chunks.append(chunk)
        length += len(chunk)
        if length > limit:
            raise UserError("this request is too long", TOO_LARGE)
    return b"".join(chunks)


async def json_body(request: Request) -> Body:
    """A request's body as an object; raises UserError if it is none, or unreasonably long."""
    try:
        parsed = json.loads(await read_body(request, LONGEST_BODY))
    except (ValueError, RecursionError) as error:  # no JSON, no UTF-8
        raise UserError("expected a JSON object") from error
    if not isinstance(parsed, dict):
        raise UserError("expected a JSON object")
    return parsed


def add_points(session: Session, _: object, body: Body) -> None:
    t = number(body, "t")
    if "grid" in body:
        session.add_grid(t, number(body, "grid"))
    else:
        session.add(t, parse_positions(body.get("points")))


def correct_point(session: Session, address: Mapping[str, Any], body: Body) -> None:
    [xy] = parse_positions([body.get("xy")])
    session.correct(address["point"], number(body, "t"), xy)


def rename_point(session: Session, address: Mapping[str, Any], body: Body) -> None:
    session.rename(address["point"], checked_name(body.get("name")))


def set_span(session: Session, _: object, body: Body) -> None:
    session.set_span(number(body, "first"), number(body, "last"))


def set_ruler(session: Session, _: object, body: Body) -> None:
    if "ends" not in body:
        session.set_ruler(None)
        return
    ends, length, unit = parse_positions(body["ends"]), body.get("length"), str(body.get("unit"))
    if len(ends) != 2 or isinstance(length, bool) or not isinstance(length, int | float):
        raise UserError("expected two ends and their distance")
    ruler = {"start": ends[0], "end": ends[1], "length": length, "unit": unit}
    session.set_ruler(ruler_of(ruler, session.clip))


def number(body: Body, name: str) -> int:
    """A whole number of a request; raises UserError naming it if it is none."""
    value = body.get(name)
    if isinstance(value, bool) or not isinstance(value, int):
        raise UserError(f"{name}: expected a whole number")
    return value


def parse_positions(value: object) -> list[list[float]]:
    """Positions (x, y) of a request; raises UserError if these are none."""
    try:
        pairs = [[x, y] for x, y in value] if isinstance(value, list) else []
        if pairs and all(type(part) in (int, float) for pair in pairs for part in pair):
            return [[float(x), float(y)] for x, y in pairs]
    except (TypeError, ValueError, OverflowError):  # no pairs, or numbers beyond all bounds
        pass
    raise UserError("points: expected pairs of numbers [x, y]")


def count_of(text: str) -> int | None:
    """A non-negative integer in a URL, or None."""
    return int(text) if text.isdecimal() and len(text) < MAX_DIGITS else None


def changed_points(session: Session, before: Mapping[int, Point]) -> dict[str, Any]:
    """The order of all points, and the data of those that changed."""
    changed = []
    for point in (point for key, point in session.points.items() if before.get(key) is not point):
        frames = np.flatnonzero(point.known)
        about = {"id": point.key, "name": point.name, "colour": point.colour, "anchors": point.anchors}
        track = {"t": frames.tolist(), "visible": point.visible[frames].tolist()}
        changed.append(about | track | rounded(point.xy[frames], point.confidence[frames]))
    return {
        "order": list(session.points),
        "changed": changed,
        "span": [session.work.span[0], session.work.span[-1]],
        "ruler": session.work.ruler and session.work.ruler._asdict(),
        **session.history,
        "revision": session.revision,
    }


def motion_of(session: Session, keys: Sequence[int]) -> dict[str, Any]:
    """Positions, path and speed of each point, from the first chosen frame on; None where it is hidden."""
    with session.lock:
        keys = [key for key in keys if key in session.points]
        work, result = session.work, result_of(session, keys)[0] if keys else None
    about = {"unit": session.scale_of(work.ruler).unit, "first": work.span.start}
    if result is None:
        return about | {"points": {}}
    motion = measure(result, session.scale_of(work.ruler))
    curves = {"x": motion.xy[..., 0], "y": motion.xy[..., 1], "path": motion.path, "speed": motion.speed}
    points = {
        key: {name: short(values[:, n].tolist()) for name, values in curves.items()}
        for n, key in enumerate(keys)
    }
    return about | {"points": points}


def short(values: Sequence[float]) -> list[float | None]:
    """Round for plotting; None for non-finite values."""
    return [float(f"{value:.5g}") if isfinite(value) else None for value in values]


def progress_of(session: Session, *, since: int) -> dict[str, Any]:
    """The tracking job's status, and its frames from the ``since``-th on."""
    job = session.job
    condition, reason = job_status(job)  # before the frames: once it says done, all of them are there
    found = job.found_since(since, MAX_FRAMES)
    return {
        "condition": condition,
        "error": reason,
        "revision": session.revision,
        "num_frames": session.clip.num_frames,
        "next": since + len(found),
        "found": found,
        "cuts": sorted(job.cuts),
        **job.pace(),
    }


def job_status(job: Job) -> tuple[str, str | None]:
    future = job.future
    if future.cancelled():
        return "cancelled", None
    if not future.done():
        return ("running" if future.running() else "waiting"), None
    error = future.exception()
    if error is None:
        return ("cancelled" if job.stopped else "done"), None
    reason = str(error) if isinstance(error, UserError) else f"tracking failed ({type(error).__name__})"
    return "failed", reason
