"""Giving the videos of a folder the labels of its project of DeepLabCut or SLEAP, and their changes."""

from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import replace
from hashlib import sha256
from pathlib import Path
from unicodedata import normalize

from retracker.demo.merging import merge
from retracker.demo.opened_points import NOT_LEARNT
from retracker.demo.workspace import Workspace
from retracker.media.cropping import with_frame_size
from retracker.media.labels.queries import Labels
from retracker.media.labels.reading import read_labels
from retracker.media.labels.records import Label, Provenance, listed
from retracker.media.resizing import format_size
from retracker.study.project.imported import Imported, Place
from retracker.study.project.labelling import follow_scheme
from retracker.study.project.opened_tracks import open_labels
from retracker.study.project.points import checked_name
from retracker.study.project.scheme import Role, Scheme
from retracker.study.project.session import Session
from retracker.study.project.sources import Source, place_key


def import_labels(
    source: Path,
    contents: Source,
    sessions: dict[Path, Session],
    workspace: Workspace,
    withheld: Collection[Session] = (),
) -> list[str]:
    """Give videos the other program's labels, or its changes if they have saved work, and return remarks.

    The ``withheld`` ones have got the name of a labelled video, so they take only what is labelled later.
    """
    errors = []
    names_by_remark = defaultdict(list)
    for video, session in sessions.items():
        if video not in contents.labelled or _is_up_to_date(session, contents.labelled[video]):
            continue
        try:
            labels = read_labels(source, with_frame_size(video, session.clip.size))
            _check_size(labels, session)
            labels = _with_animals(labels, contents.scheme, contents.animal_at)
            theirs = _as_imported(labels, contents, contents.labelled[video])
            remarks = [labels.description] * (labels.description != contents.description)
            if session in withheld:
                session.edit(imported=theirs.renamed(_present_roles(contents.scheme, {}, workspace)))
                remarks = []
            elif session.is_used:
                remarks += _update(session, theirs, contents, workspace)
            else:
                _put_result_back(session)
                open_labels(session, labels)
                session.edit(imported=theirs)
                follow_scheme(session, contents.scheme, workspace.scheme)
        except ValueError as error:
            errors.append(str(error))
            continue
        session.forget_history()  # one undo too many would remove all these labels
        for remark in remarks:
            names_by_remark[remark].append(session.video.name)
    return errors + [f"{listed(names)}: {remark}" for remark, names in names_by_remark.items()]


def _is_up_to_date(session: Session, labels: list[Label]) -> bool:
    """Tell that without opening the video. Work is never changed for a video that has only predictions."""
    imported = session.imported
    return session.is_used and (not labels or (imported is not None and imported.digest == _digest(labels)))


def _digest(labels: list[Label]) -> str:
    """It leaves out the folders of images, so that the project can be moved."""
    rows = [(Path(one.image).name, one.frame, one.individual, one.part, one.x, one.y) for one in labels]
    return sha256(repr(rows).encode()).hexdigest()[:24]


def _as_imported(labels: Labels, contents: Source, stored: list[Label]) -> Imported:
    """Describe what people have placed, under the other program's names."""
    assert labels.individuals is not None and labels.parts is not None
    frames: dict[int, dict[Role, Place]] = defaultdict(dict)
    rows = zip(labels.records, labels.queries.tolist(), labels.individuals, labels.parts, strict=True)
    for label, (t, x, y), *names in rows:
        individual, part = (normalize("NFC", checked_name(name)) for name in names)
        if label.provenance is Provenance.PLACED:
            frames[int(t)][individual, part] = x, y
    roles = [*contents.scheme.points, *(role for own in frames.values() for role in own)]
    return Imported(
        program=contents.program,
        digest=_digest(stored),
        roles={role: role for role in roles},
        frames=dict(frames),
    )


def _update(session: Session, theirs: Imported, contents: Source, workspace: Workspace) -> list[str]:
    """Merge the other program's changes into saved work, and return remarks."""
    known = (session.imported or Imported()).roles
    theirs = theirs.renamed(_present_roles(contents.scheme, known, workspace))
    merge(session, workspace.scheme, theirs, is_numbered=bool(contents.animal_at))
    unlisted = {role for own in theirs.frames.values() for role in own} - {*workspace.scheme.points}
    names = sorted(
        given[1] for given, role in theirs.roles.items() if role in unlisted and given not in known
    )
    return [f"{NOT_LEARNT} ({listed(names)})"] if names else []


def _present_roles(scheme: Scheme, known: Mapping[Role, Role], workspace: Workspace) -> dict[Role, Role]:
    """Find what the app calls the points of the other program's scheme. Either side may have renamed them."""
    if not known:
        return workspace.renamed or scheme.successors(workspace.scheme)
    successors = Scheme.of(known, ()).successors(scheme)
    return {**known, **{successor: known[role] for role, successor in successors.items() if role in known}}


def _put_result_back(session: Session) -> None:
    """Give up the tracks that loading has taken. They return once the labels have named the animals."""
    with session.lock:
        if session.points:
            with session.derived():
                session.edit(points={})
            session.result = ""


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
