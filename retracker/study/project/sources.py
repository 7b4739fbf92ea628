"""Finding the videos of a folder, and the names and labels of a project of DeepLabCut or SLEAP."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import islice
from pathlib import Path
from typing import NamedTuple

import numpy as np

from retracker.detection.labels.animals import sorted_into_animals, without_fragments
from retracker.detection.labels.merging import Statement, merged
from retracker.media.extracted_frames import VIDEOS
from retracker.media.files import existing_file
from retracker.media.folders import videos_in
from retracker.media.labels.formats import deeplabcut, read_label_file
from retracker.media.labels.formats.project import UPLOADS, project_file
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.nearby import find_image, image_file, is_packaged, videos_near
from retracker.media.labels.pairings import PAIR_THEM
from retracker.media.labels.records import Label, LabelledVideo, Provenance, StoredVideo, listed
from retracker.media.labels.resolving import resolve_all
from retracker.media.labels.videos import placed_labels, wanted_video
from retracker.study.project.scheme import Scheme
from retracker.study.results.inputs import recordings_below

MAX_VIDEOS = 2000  # that the app opens


class Source(NamedTuple):
    """What a folder or a project of another program has."""

    videos: list[Path]
    labelled: dict[Path | None, list[Label]]  # for each video that has labels, those of people
    scheme: Scheme
    animal_at: dict[tuple, str]  # by ``place_key``, if the labels do not name their animals
    remarks: list[str]
    description: str = ""  # of a video's labels about which there is nothing more to say
    images: Sequence[Label] = ()  # the labels of images whose video is absent
    program: str = ""


def scheme_of(config: deeplabcut.Configuration) -> Scheme:
    return Scheme().updated(config._asdict() | {"animals": config.individuals})


def contents_of(source: Path) -> Source:
    if source.is_dir() and not (source / deeplabcut.CONFIG).is_file():
        return Source(recordings_below(source), {}, Scheme(), {}, [])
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
    videos += islice(_further_videos(source, videos), MAX_VIDEOS + 1)
    videos = videos or videos_in(source if source.is_dir() else source.parent)
    uploads = recordings_below(project_file(source).parent / UPLOADS)
    places = {video.resolve() for video in videos}
    videos += [video for video in uploads if video.resolve() not in places]
    description = ", ".join(filter(None, [f"labels of {file.program}", file.remark])) if file else ""
    placed: dict[Path | None, list[Label]] = {found[stored]: [] for stored in labelled}
    for label in placed_labels(labels):
        placed[found[label.video]].append(label)
    return Source(
        videos, placed, scheme, animal_at, remarks, description, images, file.program if file else ""
    )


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


def _on_images(labels: list[Label], source: Path, animal_at: dict[tuple, str]) -> list[Label]:
    """Keep the labels whose images are there, with paths that can be read without the project."""
    by_file = {(label.video, image_file(label)): label for label in labels}
    files = {key: find_image(label, source) for key, label in by_file.items()}
    located = []
    for label in labels:
        if (file := files[label.video, image_file(label)]) is None:
            continue
        named = label._replace(individual=animal_at.get(place_key(label), label.individual or ""))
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
    for video in recordings_below(folder):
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
        place_key(Label(part, t, *xy)): individual
        for (_, t), bodies in zip(frames, animals.points, strict=True)
        for individual, body in zip(animals.individuals, bodies, strict=True)
        for part, xy in zip(animals.parts, body, strict=True)
    }


def place_key(label: Label) -> tuple:
    """Identify a label whatever its animal is called."""
    return label.part, label.frame, np.float32(label.x), np.float32(label.y)
