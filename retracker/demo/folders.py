"""Opening a folder of videos, or another program's project, with the work that was saved on it."""

import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np

from retracker.demo.autosave import Autosave, copies_of
from retracker.demo.labelling import follow_scheme
from retracker.demo.points import UserError
from retracker.demo.project import SUFFIX, Project
from retracker.demo.review import open_labels
from retracker.demo.scheme import Scheme
from retracker.demo.session import MAX_SESSIONS, open_clip
from retracker.demo.workspace import Workspace
from retracker.detection.animals import sorted_into_animals, without_fragments
from retracker.detection.merging import Statement, merged
from retracker.media.files import existing_file
from retracker.media.folders import is_result, videos_in
from retracker.media.labels.formats import deeplabcut, read_label_file
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.queries import Labels
from retracker.media.labels.reading import read_labels
from retracker.media.labels.records import Label, LabelledVideo, Provenance, listed
from retracker.media.labels.videos import find_video

PROJECT = f"labels{SUFFIX}"


class Contents(NamedTuple):
    """What a folder or a project has."""

    videos: list[Path]
    labelled: set[Path | None]
    scheme: Scheme
    animal_at: dict[tuple, str]  # by ``_place``, if the labels do not name their animals
    remarks: list[str]


def project_file(source: Path) -> Path:
    """Where the work on a folder, or on a file of SLEAP, is kept."""
    return source / PROJECT if source.is_dir() else source.with_suffix(SUFFIX)


def open_folder(workspace: Workspace, source: Path) -> tuple[Autosave, list[str]]:
    """Open all videos, with the work that was saved or else with the other program's labels.

    Returns what saves the work, and remarks on what was left out. Raises ValueError if there are no videos or
    too many, or if the saved work is damaged.
    """
    videos, labelled, scheme, animal_at, remarks = _contents(source)
    if len(videos) > MAX_SESSIONS:
        advice = "label a folder with some of them, and give the detector to retracker track"
        raise ValueError(f"{source}: has {len(videos)} videos, but the app opens {MAX_SESSIONS}; {advice}")
    sessions = {}
    for video in videos:
        name = os.fsencode(video.name).decode(errors="replace")  # JSON takes no bytes of other encodings
        try:
            sessions[video] = workspace.sessions[workspace.add_video(open_clip(video.resolve(), name))]
        except ValueError as error:
            remarks.append(str(error))
    if not sessions:
        raise ValueError("; ".join([f"{source}: has no video that can be opened", *remarks[:1]]))

    workspace.scheme = scheme
    saved = project_file(source)
    missing = _open_saved(workspace, saved) if saved.exists() else []
    remarks += [f"{name} is missing or has changed; its labels return when it does" for name in missing]

    for video, session in sessions.items():
        try:
            if video in labelled and not session.is_used:
                open_labels(session, _with_animals(read_labels(source, video), scheme, animal_at))
                follow_scheme(session, scheme, workspace.scheme)
        except ValueError as error:
            remarks.append(str(error))
    return Autosave(workspace, saved, is_whole=not missing), remarks


def _open_saved(workspace: Workspace, saved: Path) -> list[str]:
    """Returns the names of its videos that are missing. One that is back gets its work from a copy."""
    try:
        project = Project(saved, str(saved))
        _, missing = workspace.open_videos(project)
        workspace.open_shared(project)
    except UserError as error:
        raise ValueError(f"{error}; to start without it, move it to another folder") from error

    for copy in copies_of(saved):
        with suppress(UserError):  # a damaged copy does not keep the project from opening
            for video in Project(copy, copy.name).videos():
                sessions = [workspace.sessions[key] for key in workspace.keys_of(video)]
                if sessions and not sessions[0].is_used:
                    video.restore(sessions[0])
                    follow_scheme(sessions[0], video.scheme, workspace.scheme)
    return missing


def scheme_of(config: deeplabcut.Configuration) -> Scheme:
    return Scheme().updated(config._asdict() | {"animals": config.individuals})


def _contents(source: Path) -> Contents:
    if source.is_dir() and not (source / deeplabcut.CONFIG).is_file():
        return Contents(
            [video for video in videos_in(source) if not is_result(video)], set(), Scheme(), {}, []
        )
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
    found = {stored: find_video(stored, source) for stored in (*config.videos, *labelled)}
    missing = [stored.name for stored, video in found.items() if video is None]
    remarks = [f"videos that were not found are left out: {listed(missing)}"] if missing else []
    if remark := file.remark if file else config.remark:
        remarks.append(f"{source}: {remark}")
    remarks += file.unreadable.values() if file else ()
    videos = list(dict.fromkeys(filter(None, found.values())))
    videos = videos or videos_in(source if source.is_dir() else source.parent)
    return Contents(videos, {found[stored] for stored in labelled}, scheme, animal_at, remarks)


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
    """The labels under the scheme's names, as far as it has them."""
    names = scheme.points
    roles = [(animal_at.get(_place(label), label.individual or ""), label.part) for label in labels.records]
    return replace(
        labels,
        names=tuple(names.get(role, label.name) for role, label in zip(roles, labels.records, strict=True)),
        individuals=tuple(individual for individual, _ in roles),
        parts=tuple(part for _, part in roles),
    )
