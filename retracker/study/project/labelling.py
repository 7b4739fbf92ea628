"""Labelling one video by a scheme: answers for its points, and which animal is which."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from math import dist
from unicodedata import normalize

import numpy as np

from retracker.media.labels.individuals import NO_ANIMAL
from retracker.study.errors import Conflict, NotFound
from retracker.study.project.detector import Exchange
from retracker.study.project.intervals import MOVED_PX
from retracker.study.project.points import TRACK, Anchor, Kind, Point
from retracker.study.project.scheme import Role, Scheme
from retracker.study.project.session import Session, Work

HIDDEN = "hidden"

Answer = Anchor | str | None  # where a point is, HIDDEN, or None to take a label back


def points_of(work: Work, scheme: Scheme) -> dict[Role, Point]:
    """Those of a scheme's points that a video has, by their names or else by their animals and parts."""
    by_name = {normalize("NFC", point.name): point for point in work.points.values()}
    by_role = {(point.individual, normalize("NFC", point.part)): point for point in by_name.values()}
    found = {role: by_name.get(name) or by_role.get(role) for role, name in scheme.points.items()}
    return {role: point for role, point in found.items() if point is not None}


def label(session: Session, scheme: Scheme, t: int, answers: Mapping[str, Answer]) -> None:
    """Answer for some points, by their names, in one edit. The first label adds all points of the scheme."""
    session.clip.check_frame(t)
    roles = {name: role for role, name in scheme.points.items()}
    if unknown := answers.keys() - roles.keys():
        raise NotFound(f"{min(unknown)} is not among the points that are labelled")
    points = points_of(session.work, scheme)
    missing = [name for name, role in roles.items() if role not in points]
    session.check_room(missing)
    for name in missing:
        track = np.zeros(session.clip.num_frames, TRACK)
        individual, part = roles[name]
        points[individual, part] = Point(
            *session.new_key_and_hue(), (), track, name, kind=Kind.DETECTED, individual=individual, part=part
        )

    for name, answer in answers.items():
        point = points[roles[name]]
        if isinstance(answer, Anchor):
            points[roles[name]] = point.corrected(answer)
        elif answer == HIDDEN:
            points[roles[name]] = point.hidden_in(t)
        else:
            points[roles[name]] = point.without_label(t)
            if point.answered.without(t) != point.answered:
                points |= {
                    role: replace(other, answered=other.answered.without(t, of_another=True))
                    for role, other in points.items()
                    if other.part == point.part
                }
    session.edit(points=session.points | {point.key: point for point in points.values()})


def take_back(session: Session, scheme: Scheme, t: int, former: Mapping[str, Answer]) -> None:
    """Give points their former answers. If the last edit has changed those, undoing it restores all else."""
    steps = session.history["undo"]
    had = steps and _has_answers(steps[-1].work, scheme, t, former)
    if had and not _has_answers(session.work, scheme, t, former):
        session.revert("undo")
    else:
        label(session, scheme, t, former)


def _has_answers(work: Work, scheme: Scheme, t: int, answers: Mapping[str, Answer]) -> bool:
    points = {scheme.points[role]: point for role, point in points_of(work, scheme).items()}

    def has(point: Point | None, answer: Answer) -> bool:
        own = [one for one in point.labels if one.t == t] if point else []
        if isinstance(answer, Anchor):
            return any(dist(one, answer) <= MOVED_PX for one in own)
        return not own and (point is not None and t in point.occluded) == (answer == HIDDEN)

    return all(has(points.get(name), answer) for name, answer in answers.items())


def follow_scheme(session: Session, before: Scheme, after: Scheme) -> None:
    """Give points the names and animals of a changed scheme, also in the history."""
    successors, names = before.successors(after), after.points
    new_names = {before.points[role]: names[successor] for role, successor in successors.items()}

    def renamed(work: Work) -> Work:
        points = points_of(work, after)
        for role, point in points_of(work, before).items():
            if role in successors:
                points.setdefault(successors[role], point)
        changed = {
            point.key: replace(point, name=names[role], individual=role[0], part=role[1])
            for role, point in points.items()
            if (point.name, point.individual, point.part) != (names[role], *role)
        }
        removed = frozenset(new_names.get(name, name) for name in work.removed)
        imported = work.imported and work.imported.renamed(successors)
        return replace(work, points=work.points | changed, removed=removed, imported=imported)

    session.rewrite(renamed)


def exchange(session: Session, keys: Sequence[int], t: int) -> None:
    """Exchange the animals of two points, with their labels, from frame ``t`` to the end of their tracks."""
    session.clip.check_frame(t)
    animals = {session.point(key).individual for key in keys} - {None, "", NO_ANIMAL}
    if len(animals) != 2:
        raise Conflict("expected points of two animals")
    first, second = (
        {point.part: point for point in session.points.values() if point.individual == animal}
        for animal in animals
    )
    pairs = [(point, second[part]) for part, point in first.items() if part in second]
    if any(point.kind is not Kind.DETECTED for pair in pairs for point in pair):
        raise Conflict("only animals that a detector has found can be exchanged")
    pairs += [(other, one) for one, other in pairs]
    ends = [
        int(np.flatnonzero(one.unlabelled["known"]).max(initial=0)) + 1 for one, _ in pairs if one.has_track
    ]
    frames = range(t, max(t, *ends) if ends else session.clip.num_frames)
    session.edit(
        points=session.points | {one.key: one.spliced(other, frames) for one, other in pairs},
        exchanges=(*session.work.exchanges, Exchange(t, {one.key: other.key for one, other in pairs})),
    )
