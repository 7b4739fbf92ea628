"""Finding the videos of a folder, and the names and labels of a project of DeepLabCut or SLEAP."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import islice
from math import isfinite
from pathlib import Path
from typing import NamedTuple

import numpy as np

from retracker.detection.labels.animals import sorted_into_animals, without_fragments
from retracker.detection.labels.merging import Statement, merged
from retracker.media.extracted_frames import VIDEOS
from retracker.media.files import existing_file
from retracker.media.folders import videos_below, videos_in
from retracker.media.labels.formats import deeplabcut, read_label_file
from retracker.media.labels.formats.project import UPLOADS, project_file
from retracker.media.labels.images import frame_in
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.nearby import find_image, image_file, is_packaged, videos_near
from retracker.media.labels.pairings import PAIR_THEM
from retracker.media.labels.queries import Labels
from retracker.media.labels.reading import read_labels
from retracker.media.labels.records import Label, LabelledVideo, Provenance, StoredVideo, listed
from retracker.media.labels.resolving import resolve_all
from retracker.media.labels.videos import placed_labels, wanted_video
from retracker.media.resizing import format_size
from retracker.study.project.labelling import follow_scheme
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session
from retracker.study.project.sessions import MAX_SESSIONS
from retracker.study.project.store import without_tracks
from retracker.study.review.tracks import open_labels

NOT_READ = "has labelled frames that the work saved by the app lacks; they are new or deleted, and not read"


class Contents(NamedTuple):
    """What a folder or a project has."""

    videos: list[Path]
    labelled: dict[Path | None, list[Label]]  # for each video that has labels, those of people
    scheme: Scheme
    animal_at: dict[tuple, str]  # by ``_place``, if the labels do not name their animals
    remarks: list[str]
    description: str = ""  # of a video's labels about which there is nothing more to say
    images: Sequence[Label] = ()  # the labels of images whose video is absent


def scheme_of(config: deeplabcut.Configuration) -> Scheme:
    return Scheme().updated(config._asdict() | {"animals": config.individuals})


def contents_of(source: Path) -> Contents:
    if source.is_dir() and not (source / deeplabcut.CONFIG).is_file():
        return Contents(list(islice(videos_below(source), MAX_SESSIONS + 1)), {}, Scheme(), {}, [])
    config = deeplabcut.read_configuration(source / deeplabcut.CONFIG)
    has_labels = deeplabcut.project_tables(source) if source.is_dir() else existing_file(source)
    file = read_label_file(source, LabelledVideo(None)) if has_labels else None
    labels = list(file.labels) if file else []
    animal_at = {} if source.is_dir() else _numbered_animals(labels)
    by_people = [label for label in labels if label.provenance is not Provenance.PREDICTED]
    roles = [("" if animal_at else label.individual or "", label.part) for label in by_people or labels]
    scheme = scheme_of(config) if config.parts else Scheme.of(roles, file.edges if file else ())
    if animal_at:
        scheme = scheme.updated({"animals": list(dict.fromkeys(animal_at.values())), "look_alike": True})

    labelled = dict.fromkeys(label.video for label in labels)
    found = _found_videos(source, [*config.videos, *labelled], labels)
    images = _on_images([label for label in by_people if found[label.video] is None], source, animal_at)
    remarks = _on_missing([stored.name for stored, video in found.items() if video is None], images)
    if remark := file.remark if file else config.remark:
        remarks.append(f"{source}: {remark}")
    remarks += file.unreadable.values() if file else ()
    videos = list(dict.fromkeys(filter(None, found.values())))
    videos += islice(_further_videos(source, videos), MAX_SESSIONS + 1)
    videos = videos or videos_in(source if source.is_dir() else source.parent)
    uploads = videos_below(project_file(source).parent / UPLOADS)
    places = {video.resolve() for video in videos}
    videos += [video for video in uploads if video.resolve() not in places]
    description = ", ".join(filter(None, [f"labels of {file.program}", file.remark])) if file else ""
    placed: dict[Path | None, list[Label]] = {found[stored]: [] for stored in labelled}
    for label in placed_labels(labels):
        placed[found[label.video]].append(label)
    return Contents(videos, placed, scheme, animal_at, remarks, description, images)


def import_labels(
    source: Path, contents: Contents, sessions: dict[Path, Session], scheme: Scheme
) -> list[str]:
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
            labels = read_labels(source, video)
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


def _found_videos(
    source: Path, videos: list[StoredVideo], labels: list[Label]
) -> dict[StoredVideo, Path | None]:
    """Resolve a project's videos among the files near it."""
    placed = defaultdict(list)
    for label in placed_labels(labels):
        placed[label.video].append(label)
    entries = [wanted_video(stored, placed[stored], source) for stored in dict.fromkeys(videos)]
    matches = resolve_all({wanted: videos_near(wanted) for wanted in entries})
    return {wanted.stored: match.video.path for wanted, match in matches.items()}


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


def _on_images(labels: list[Label], source: Path, animal_at: dict[tuple, str]) -> list[Label]:
    """Keep the labels whose images are there, with paths that can be read without the project."""
    by_file = {(label.video, image_file(label)): label for label in labels}
    files = {key: find_image(label, source) for key, label in by_file.items()}
    located = []
    for label in labels:
        if (file := files[label.video, image_file(label)]) is None:
            continue
        named = label._replace(individual=animal_at.get(_place(label), label.individual or ""))
        if is_packaged(label, source):
            located.append(named._replace(video=label.video._replace(package=str(file.absolute()))))
        else:
            located.append(named._replace(image=str(file.absolute())))
    return located


def _on_missing(videos: list[str], images: list[Label]) -> list[str]:
    """Say what becomes of the videos that were not found."""
    with_images = {label.video.name for label in images}
    fates = {
        "are left out": [name for name in videos if name not in with_images],
        "are learnt from their labelled images": [name for name in videos if name in with_images],
    }
    remarks = [
        f"videos that were not found {fate}: {listed(names)}" for fate, names in fates.items() if names
    ]
    return [f"{remark}; to open them, {PAIR_THEM}" for remark in remarks]


def _further_videos(project: Path, named: list[Path]) -> Iterator[Path]:
    """Yield the videos in a project of DeepLabCut that it does not name, without its copies and drawings."""
    folder = project / VIDEOS
    places = {video.resolve() for video in named}
    copies = {folder / video.stem for video in named}
    for video in videos_below(folder):
        is_named = video.resolve() in places or video.with_suffix("") in copies
        if not (is_named or deeplabcut.DRAWN.fullmatch(video.stem)):
            yield video


def _numbered_animals(labels: list[Label]) -> dict[tuple, str]:
    """SLEAP's instances need no tracks: the animal that ``learn`` gives each label, if any lacks one."""
    frames: dict[tuple, list[Label]] = {}
    for label in labels:
        if label.provenance is not Provenance.PREDICTED:
            frames.setdefault((label.video, label.frame), []).append(label)
    if not frames:
        return {}
    statements = [
        Statement("", f"frame {t:.0f}", (video, t), video.path, video.size or (1, 1), own)
        for (video, t), own in frames.items()
    ]
    statements, _ = without_fragments(statements, range(len(statements)))
    cells, _ = merged(statements)
    of_animals = [{key: own for key, own in frame.items() if key != NO_ANIMAL} for frame in cells.values()]
    order = [label for one in statements for label in one.labels]
    animals = sorted_into_animals(of_animals, [one.recording for one in statements], order)
    if set(animals.individuals) == {label.individual for own in frames.values() for label in own} - {
        NO_ANIMAL
    }:
        return {}
    return {
        _place(Label(part, t, *xy)): individual
        for (_, t), bodies in zip(frames, animals.points, strict=True)
        for individual, body in zip(animals.individuals, bodies, strict=True)
        for part, xy in zip(animals.parts, body, strict=True)
    }


def _place(label: Label) -> tuple:
    return label.part, label.frame, np.float32(label.x), np.float32(label.y)


def _with_animals(labels: Labels, scheme: Scheme, animal_at: dict[tuple, str]) -> Labels:
    """The labels under the scheme's names and in its order, as far as it has them."""
    names = scheme.points
    roles = [(animal_at.get(_place(label), label.individual or ""), label.part) for label in labels.records]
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
