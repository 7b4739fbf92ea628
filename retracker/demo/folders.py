"""Opening a folder of videos, or another program's project, with the work that was saved on it."""

import os
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from datetime import datetime
from itertools import islice
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

import numpy as np

from retracker.demo.autosave import Autosave, copies_of
from retracker.demo.clips import ListedVideo
from retracker.demo.descriptions import UNREADABLE
from retracker.demo.labelling import follow_scheme
from retracker.demo.points import UserError
from retracker.demo.project import DETECTOR, Project
from retracker.demo.review import open_labels
from retracker.demo.scheme import Scheme
from retracker.demo.session import Session
from retracker.demo.sessions import MAX_SESSIONS
from retracker.demo.store import rename_points
from retracker.demo.workspace import Workspace
from retracker.detection.animals import sorted_into_animals, without_fragments
from retracker.detection.merging import Statement, merged
from retracker.media.extracted_frames import VIDEOS
from retracker.media.files import existing_file, spare_of
from retracker.media.folders import videos_below, videos_in
from retracker.media.labels.formats import deeplabcut, read_label_file
from retracker.media.labels.formats.project import PROJECT, project_file
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.queries import Labels
from retracker.media.labels.reading import read_labels
from retracker.media.labels.records import Label, LabelledVideo, Provenance, listed
from retracker.media.labels.videos import find_video


class Contents(NamedTuple):
    """What a folder or a project has."""

    videos: list[Path]
    labelled: set[Path | None]
    scheme: Scheme
    animal_at: dict[tuple, str]  # by ``_place``, if the labels do not name their animals
    remarks: list[str]


def results_folder(project: Path) -> Path:
    """Where the tracks and the detector of a project file are kept."""
    return project.absolute().with_name("tracks" if project.name == PROJECT else f"{project.stem}_tracks")


def source_of(project: Path) -> Path | None:
    """Find the folder or the file of SLEAP that a project was saved for; None if it is whole in itself."""
    study = Project(project, project.name).study
    source = project.parent / Path(str(study.get("source"))).name
    return source if study and project_file(source) == project and source.exists() else None


def new_home(parent: Path) -> Path:
    """Make a folder for work that has none: in ``parent``, or else among the temporary files."""
    name = f"retracker-{datetime.now():%Y%m%d-%H%M%S}"
    try:
        (parent / name).mkdir()
    except FileExistsError:
        return Path(mkdtemp(prefix=f"{name}-", dir=parent))
    except OSError:
        return Path(mkdtemp(prefix=f"{name}-"))
    return parent / name


def open_folder(workspace: Workspace, source: Path) -> tuple[Autosave, list[str]]:
    """Open all videos, with the work that was saved or else with the other program's labels.

    Returns what saves the work, and remarks on what was left out. Raises ValueError if there are no videos or
    too many, or if the saved work is damaged.
    """
    videos, labelled, scheme, animal_at, remarks = _contents(source)
    if len(videos) > MAX_SESSIONS:
        advice = "label a folder with some of them, and give the detector to retracker track"
        raise ValueError(f"{source}: has more than the {MAX_SESSIONS} videos that the app opens; {advice}")
    saved = project_file(source)
    root = source / VIDEOS if (source / deeplabcut.CONFIG).is_file() else source
    sessions = {
        video: _list(workspace, video, root if video.is_relative_to(root) else video.parent)
        for video in videos
    }

    workspace.scheme = scheme
    is_whole = True
    if saved.exists():
        is_whole, on_saved = _open_saved(workspace, saved)
        remarks += on_saved
    if (spare := spare_of(saved)).exists():
        advice = f"if it is the latest one, end the app and rename it to {saved.name}"
        remarks.append(f"{spare} has work that was saved while {saved.name} could not be written; {advice}")

    for video, session in sessions.items():
        try:
            if video in labelled and not session.is_used:
                open_labels(session, _with_animals(read_labels(source, video), scheme, animal_at))
                follow_scheme(session, scheme, workspace.scheme)
                session.forget_history()  # one undo too many would remove all these labels
        except ValueError as error:
            remarks.append(str(error))
    remarks += _load_first(workspace)
    if not any(one.is_loaded for one in workspace.sessions):
        raise ValueError("; ".join([f"{source}: has no video that can be opened", *remarks[:1]]))
    return Autosave(workspace, saved, "." if source.is_dir() else source.name, is_whole=is_whole), remarks


def _list(workspace: Workspace, video: Path, folder: Path) -> Session:
    """Add a video under its path in a folder, without reading it."""
    name = os.fsencode(video.relative_to(folder).as_posix()).decode(errors="replace")  # JSON takes only UTF-8
    path = folder.resolve() / video.relative_to(folder)  # a link keeps its name, for its result
    return workspace.sessions[workspace.add_video(ListedVideo(path, name, video.stat().st_size))]


def _load_first(workspace: Workspace) -> list[str]:
    """Load the first video that can be read, for the browser to begin with. Return remarks on the others."""
    remarks = []
    for key, session in workspace.sessions.by_key.items():
        try:
            workspace.sessions[key].load()
            break
        except UserError as error:
            remarks.append(str(error))
            if not session.is_used:
                workspace.sessions.close(key)
    return remarks


def _open_saved(workspace: Workspace, saved: Path) -> tuple[bool, list[str]]:
    """Return whether saving would keep all that the file holds, and remarks.

    A video that was missing, and is back, gets its work from a copy of the file.
    """
    try:
        project = Project(saved, str(saved))
        workspace.open_shared(project)
        missing = _open_study(workspace, project) if project.study else workspace.open_videos(project)[1]
    except UNREADABLE as error:
        cause = error if isinstance(error, UserError) else f"{saved}: is damaged"
        raise ValueError(f"{cause}; to start without it, move it to another folder") from error
    remarks = [f"{name} is missing or has changed; its labels return when it does" for name in missing]
    try:
        if project.study and project.detector_name:
            workspace.open_saved_detector(project.detector_name)
    except (UserError, OSError) as error:
        remarks.append(f"{error}; the detector belongs in {results_folder(saved) / DETECTOR}")

    for copy in copies_of(saved):
        with suppress(*UNREADABLE):  # a damaged copy does not keep the project from opening
            for video in Project(copy, copy.name).videos():
                _take_from_copy(workspace, video)
    return bool(project.study) and not missing, remarks


def _open_study(workspace: Workspace, project: Project) -> list[str]:
    """Give the videos their descriptions, and return the names of those that are missing."""
    workspace.renamed = {tuple(former): tuple(role) for former, role in project.study["renamed"]}
    names = {one.video.name for one in workspace.sessions}
    missing = []
    # Of identical videos, each first gets what was saved under its own name.
    for video in sorted(project.videos(), key=lambda video: video.about["film"]["name"] not in names):
        alike = (workspace.sessions[key] for key in workspace.keys_of(video))
        session = next((one for one in alike if not one.is_used), None) or _list_by_path(workspace, video)
        if not (video.about["frames"] or video.about["measuring"]):  # it only fills the first video's place
            continue
        if session is None:
            missing.append(video.video_name)
        else:
            workspace.store.take(session, video)
            workspace.summary(session)  # damage shows here, and not in the list
    return missing


def _list_by_path(workspace: Workspace, video: Project) -> Session | None:
    """Add a saved video that lies outside the folder, if it is still there."""
    path = Path(os.path.normpath(workspace.home / video.about["film"].get("path", "")))
    return _list(workspace, path, path.parent) if video.is_of(path) else None


def _take_from_copy(workspace: Workspace, video: Project) -> None:
    alike = [one for one in workspace.sessions if one.video.num_bytes == video.num_bytes]
    if alike and all(one.is_used for one in alike):
        return  # without hashing any
    key = next(workspace.keys_of(video), None)
    session = workspace.sessions[key] if key else _list_by_path(workspace, video)
    if session is None or session.is_used:
        return
    if video.study:
        workspace.store.take(session, video)
    else:
        video.restore(session)
    rename_points(session, video.scheme, workspace.scheme)


def scheme_of(config: deeplabcut.Configuration) -> Scheme:
    return Scheme().updated(config._asdict() | {"animals": config.individuals})


def _contents(source: Path) -> Contents:
    if source.is_dir() and not (source / deeplabcut.CONFIG).is_file():
        return Contents(list(islice(videos_below(source), MAX_SESSIONS + 1)), set(), Scheme(), {}, [])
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
    videos += islice(_further_videos(source, videos), MAX_SESSIONS + 1)
    videos = videos or videos_in(source if source.is_dir() else source.parent)
    return Contents(videos, {found[stored] for stored in labelled}, scheme, animal_at, remarks)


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
