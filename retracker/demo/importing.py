"""Giving the videos of a folder the labels of its project of DeepLabCut or SLEAP."""

from collections import defaultdict
from dataclasses import replace
from math import isfinite
from pathlib import Path

from retracker.media.cropping import with_frame_size
from retracker.media.labels.images import frame_in
from retracker.media.labels.queries import Labels
from retracker.media.labels.reading import read_labels
from retracker.media.labels.records import Label, LabelledVideo, listed
from retracker.media.resizing import format_size
from retracker.study.project.labelling import follow_scheme
from retracker.study.project.opened_tracks import open_labels
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session
from retracker.study.project.sources import Source, place_key
from retracker.study.project.store import without_tracks

NOT_READ = "has labelled frames that the work saved by the app lacks; they are new or deleted, and not read"


def import_labels(source: Path, contents: Source, sessions: dict[Path, Session], scheme: Scheme) -> list[str]:
    """Give the videos without saved work the other program's labels, and say how these were read."""
    errors = []
    names_by_remark = defaultdict(list)
    for video, session in sessions.items():
        if video not in contents.labelled:
            continue
        if session.is_used:
            if _lacks_frames(session, contents.labelled[video]):
                names_by_remark[f"{source} {NOT_READ}"].append(session.video.name)
            continue
        try:
            labels = read_labels(source, with_frame_size(video, session.clip.size))
            _check_size(labels, session)
            _put_result_back(session)
            open_labels(session, _with_animals(labels, contents.scheme, contents.animal_at))
        except ValueError as error:
            errors.append(str(error))
            continue
        follow_scheme(session, contents.scheme, scheme)
        session.forget_history()  # one undo too many would remove all these labels
        if labels.description != contents.description:
            names_by_remark[labels.description].append(session.video.name)
    return errors + [f"{listed(names)}: {remark}" for remark, names in names_by_remark.items()]


def _put_result_back(session: Session) -> None:
    """Give up the tracks that loading has taken. They return once the labels have named the animals."""
    with session.lock:
        if session.points:
            with session.derived():
                session.edit(points={})
            session.result = ""


def _lacks_frames(session: Session, labels: list[Label]) -> bool:
    """Tell whether the other program has labels in a frame in which the saved work has none."""
    points = without_tracks(session).points.values()
    own = {anchor.t for point in points for anchor in point.anchors}
    own |= {t for point in points for t in point.occluded}
    video = LabelledVideo(session.video.path)
    return any(isfinite(t := frame_in(label, video)) and t not in own for label in labels)


def _check_size(labels: Labels, session: Session) -> None:
    if labels.size and labels.size != session.clip.size:
        sizes = f"{format_size(session.clip.size)}, but was labelled at {format_size(labels.size)}"
        raise ValueError(f"{session.video.name}: has {sizes}, so its labels are left out")


def _with_animals(labels: Labels, scheme: Scheme, animal_at: dict[tuple, str]) -> Labels:
    """The labels under the scheme's names and in its order, as far as it has them."""
    names = scheme.points
    roles = [
        (animal_at.get(place_key(label), label.individual or ""), label.part) for label in labels.records
    ]
    ranks = {role: rank for rank, role in enumerate(names)}
    order = sorted(range(len(roles)), key=lambda n: ranks.get(roles[n], len(ranks)))
    return replace(
        labels,
        queries=labels.queries[order],
        records=tuple(labels.records[n] for n in order),
        names=tuple(names.get(roles[n], labels.records[n].name) for n in order),
        individuals=tuple(roles[n][0] for n in order),
        parts=tuple(roles[n][1] for n in order),
    )
