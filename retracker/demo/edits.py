"""The requests that edit the work on one video."""

from collections.abc import Callable

from retracker.demo.answers import approve, approve_touch, hide
from retracker.demo.requests import Json, integer, positions
from retracker.study.errors import UserError
from retracker.study.project.labelling import HIDDEN, Answer, exchange, label, take_back
from retracker.study.project.points import checked_name
from retracker.study.project.records import Chosen
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session

Edit = Callable[[Session, Json], None]  # is given the request's body and the parameters of its path


def add_points(session: Session, body: Json) -> None:
    if "grid" in body:
        session.add_grid(integer(body, "t"), integer(body, "grid"))
    else:
        session.add(integer(body, "t"), positions(body.get("points")))


def correct_point(session: Session, body: Json) -> None:
    session.correct(body["point"], integer(body, "t"), *positions([body.get("xy")]))


def fix_point(session: Session, body: Json) -> None:
    """Without a point in the path, add one."""
    key = integer(body, "point") if "point" in body else None
    session.fix(integer(body, "t"), positions([body.get("xy")])[0], key)


def rename_point(session: Session, body: Json) -> None:
    session.rename(body["point"], checked_name(body.get("name")))


def choose_frames(session: Session, body: Json) -> None:
    """Set the ``first`` or the ``last`` frame, or both; null takes one back. It pushes the other one on."""
    given = {end: None if body[end] is None else integer(body, end) for end in Chosen._fields if end in body}
    first, last = session.work.chosen._replace(**given)
    if len(given) == 1 and first is not None and last is not None and first > last:
        first = last = given.get("first", given.get("last"))
    session.choose_frames(Chosen(first, last))


def mark_wrong(session: Session, body: Json) -> None:
    if not isinstance(body.get("stretches"), list):
        raise UserError("stretches: expected pairs of frames [first, last]")
    session.mark_wrong(body["point"], body["stretches"])


def set_labels(scheme: Scheme, session: Session, body: Json) -> None:
    """``answers`` has a position, "hidden" or null for some names; with ``back``, their former ones."""
    t = integer(body, "t")
    if not isinstance(body.get("answers"), dict):
        raise UserError("answers: expected an object")
    answers: dict[str, Answer] = {
        checked_name(name): answer
        if answer in (HIDDEN, None)
        else session.clip.anchor(t, *positions([answer])[0])
        for name, answer in body["answers"].items()
    }
    (take_back if body.get("back") is True else label)(session, scheme, t, answers)


def exchange_animals(session: Session, body: Json) -> None:
    exchange(session, [integer(body, "point"), integer(body, "other")], integer(body, "t"))


def answer_right(session: Session, body: Json) -> None:
    approve(session, integer(body, "t"), parts_of(body))


def answer_hidden(session: Session, body: Json) -> None:
    stretches = {key: range(first, last + 1) for key, first, last in parts_of(body)}
    hide(session, integer(body, "t"), stretches.keys(), stretches)


def answer_touch(session: Session, body: Json) -> None:
    approve_touch(session, integer(body, "t"), [integer(body, "point"), integer(body, "other")])


def parts_of(body: Json) -> list[list[int]]:
    """Read the parts of a question. Raises UserError for anything else."""
    parts = body.get("parts")
    rows = parts if isinstance(parts, list) else []
    if not rows or not all(isinstance(row, list) and list(map(type, row)) == [int] * 3 for row in rows):
        raise UserError("parts: expected rows of whole numbers [point, first frame, last frame]")
    return rows


EDITS: dict[tuple[str, str], Edit] = {
    ("POST", "/points"): add_points,
    ("DELETE", "/points"): lambda session, _: session.edit(points={}),
    ("PUT", "/points/{point:number}"): correct_point,
    ("DELETE", "/points/{point:number}"): lambda session, body: session.remove(body["point"]),
    ("PUT", "/points/{point:number}/name"): rename_point,
    ("PUT", "/points/{point:number}/wrong"): mark_wrong,
    ("POST", "/review/right"): answer_right,
    ("POST", "/review/hidden"): answer_hidden,
    ("POST", "/review/touch"): answer_touch,
    ("POST", "/exchange"): exchange_animals,
    ("POST", "/points/fixed"): fix_point,
    ("PUT", "/points/{point:number}/fixed"): fix_point,
    ("DELETE", "/points/{point:number}/fixed"): lambda session, body: session.release(body["point"]),
    ("PUT", "/span"): choose_frames,
    ("POST", "/undo"): lambda session, _: session.revert("undo"),
    ("POST", "/redo"): lambda session, _: session.revert("redo"),
}
