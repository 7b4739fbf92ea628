"""Taking another program's changes of a video's labels, and asking about those that the app has changed."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from itertools import product
from math import dist
from statistics import fmean
from typing import Any

import numpy as np
from scipy.optimize import linear_sum_assignment

from retracker.media.labels.individuals import NO_ANIMAL, point_name
from retracker.study.errors import Conflict
from retracker.study.project.imported import Cell, Frame, Imported, Place
from retracker.study.project.intervals import MOVED_PX
from retracker.study.project.labelling import points_of
from retracker.study.project.points import TRACK, Kind, Point
from retracker.study.project.scheme import Role, Scheme
from retracker.study.project.session import Session, Work

FAR_PX = 1e6  # between animals that have nothing in common


def merge(session: Session, scheme: Scheme, theirs: Imported, *, is_numbered: bool) -> None:
    """Make the other program's changes since its labels were last read, in one edit.

    If it is not known what was read then, every label of theirs that differs from the app's is disputed.
    The animals of a project that ``is_numbered`` have no names, so their numbers may have changed.
    """
    base = session.work.imported
    former = base or Imported()
    points = _points_by_role(session.work, scheme)
    labelled = _labelled_frames(points)
    changes: dict[Cell, Place | None] = {}
    disputed = dict(former.disputed)
    for t in sorted({*former.frames, *theirs.frames}):
        before, after, ours = former.frames.get(t, {}), theirs.frames.get(t, {}), labelled.get(t, {})
        if is_numbered:
            after = _renamed(after, _same_animals(after, before))
        if not all(_agree(xy, ours.get(role)) for role, xy in after.items()):
            is_new = scheme.look_alike and not before
            animals = _nearest_animals(after, _shown(points, t)) if is_new else _same_animals(before, ours)
            before, after = _renamed(before, animals), _renamed(after, animals)
        for role in {**before, **after}:
            if _agree(before.get(role), after.get(role)):
                continue
            is_hidden = role in points and t in points[role].occluded
            is_untouched = base is not None and not is_hidden and _agree(before.get(role), ours.get(role))
            disputed.pop((t, role), None)
            (changes if is_untouched else disputed)[t, role] = after.get(role)
    disputed = {
        (t, role): xy for (t, role), xy in disputed.items() if not _agree(xy, labelled.get(t, {}).get(role))
    }
    _edit(session, scheme, changes, replace(theirs, disputed=disputed))


def decide(session: Session, scheme: Scheme, cells: Iterable[Cell], *, takes_theirs: bool) -> None:
    """Answer for some disputed labels, in one edit."""
    imported = session.work.imported
    decided = set(cells)
    if imported is None or not decided <= imported.disputed.keys():
        raise Conflict("this label has been decided already")
    changes = {cell: xy for cell, xy in imported.disputed.items() if cell in decided and takes_theirs}
    others = {cell: xy for cell, xy in imported.disputed.items() if cell not in decided}
    _edit(session, scheme, changes, replace(imported, disputed=others))


def dispute_json(sessions: Mapping[str, Session], scheme: Scheme) -> dict[str, Any] | None:
    """Describe the first disputed label of some videos, and count them all; None if there is none."""
    imports = {key: own for key, one in sessions.items() if (own := one.imported) and own.disputed}
    if not imports:
        return None
    key, imported = next(iter(imports.items()))
    (t, role), xy = min(imported.disputed.items(), key=lambda item: item[0])
    about = {"session": key, "t": t, "individual": role[0], "part": role[1], "name": _name_of(role, scheme)}
    return about | {
        "xy": xy,
        "program": imported.program,
        "count": sum(len(own.disputed) for own in imports.values()),
    }


def left_empty(work: Work, scheme: Scheme) -> set[Cell]:
    """Find the points that have no position in the frames that the other program has labelled."""
    imported = work.imported or Imported()
    labelled = _labelled_frames(_points_by_role(work, scheme))
    empty = set()
    for t, frame in imported.frames.items():
        placed = _renamed(frame, _same_animals(frame, labelled.get(t, {})))
        empty |= {(t, role) for role in imported.roles.values() if role not in placed}
    return empty


def _edit(session: Session, scheme: Scheme, changes: Mapping[Cell, Place | None], imported: Imported) -> None:
    points = _points_by_role(session.work, scheme)
    new = [role for (_, role), xy in changes.items() if xy and role not in points]
    session.check_room([_name_of(role, scheme) for role in new])
    for role in dict.fromkeys(new):
        points[role] = Point(
            *session.new_key_and_hue(),
            (),
            np.zeros(session.clip.num_frames, TRACK),
            _name_of(role, scheme),
            kind=Kind.DETECTED,
            individual=role[0],
            part=role[1],
        )
    # Removals come last: a clicked point stops being one with its last label.
    for (t, role), xy in sorted(changes.items(), key=lambda item: item[1] is None):
        if xy:
            points[role] = points[role].corrected(session.clip.anchor(t, *xy))
        elif role in points:
            points[role] = points[role].without_label(t)
    session.edit(points=session.points | {one.key: one for one in points.values()}, imported=imported)


def _points_by_role(work: Work, scheme: Scheme) -> dict[Role, Point]:
    """Find the scheme's points, and the named ones that it lacks."""
    points = points_of(work, scheme)
    keys = {point.key for point in points.values()}
    others = (point for key, point in work.points.items() if point.name and key not in keys)
    return {(point.individual or "", point.part): point for point in others} | points


def _name_of(role: Role, scheme: Scheme) -> str:
    is_of_only_animal = len(scheme.animals) < 2 and role[0] in ("", NO_ANIMAL, *scheme.animals)
    return role[1] if is_of_only_animal else point_name(*role)


def _labelled_frames(points: Mapping[Role, Point]) -> dict[int, dict[Role, Place]]:
    frames: dict[int, dict[Role, Place]] = defaultdict(dict)
    for role, point in points.items():
        for t, x, y in point.labels:
            frames[t][role] = x, y
    return dict(frames)


def _shown(points: Mapping[Role, Point], t: int) -> Frame:
    entries = {role: point.track[t] for role, point in points.items()}
    return {role: tuple(one["tracks"].tolist()) for role, one in entries.items() if one["known"]}


def _agree(one: Place | None, other: Place | None) -> bool:
    return dist(one, other) <= MOVED_PX if one and other else one == other


def _same_animals(frame: Frame, other: Frame) -> dict[str, str]:
    """Find the animals by their unmoved labels: tracking or an exchange may have renamed them."""
    return _matched(frame, other, lambda distances: 0 if min(distances) <= MOVED_PX else FAR_PX)


def _nearest_animals(frame: Frame, other: Frame) -> dict[str, str]:
    """People label animals that look alike in any order."""
    return _matched(frame, other, fmean)


def _matched(frame: Frame, other: Frame, cost_of: Callable[[list[float]], float]) -> dict[str, str]:
    """Give each animal of a frame its name in another, by the distances of their parts. In doubt it stays."""
    animals = sorted({animal for animal, _ in (*frame, *other)} - {NO_ANIMAL})
    costs = np.full((len(animals), len(animals)), FAR_PX)
    for (row, one), (column, two) in product(enumerate(animals), repeat=2):
        parts = [part for animal, part in frame if animal == one and (two, part) in other]
        if parts:
            costs[row, column] = cost_of([dist(frame[one, part], other[two, part]) for part in parts])
    _, columns = linear_sum_assignment(costs - MOVED_PX * np.eye(len(animals)))
    return {animal: animals[column] for animal, column in zip(animals, columns, strict=True)}


def _renamed(frame: Frame, animals: Mapping[str, str]) -> Frame:
    return {(animals.get(animal, animal), part): xy for (animal, part), xy in frame.items()}
