"""The labels in a project of the browser app. ``study/project/project_file.py`` has the rest of it."""

import atexit
import json
import shutil
import zipfile
from collections.abc import Iterator, Mapping, Sequence
from functools import partial
from itertools import product
from math import nan
from operator import index
from pathlib import Path, PureWindowsPath
from tempfile import mkdtemp
from typing import Any
from unicodedata import normalize

from retracker.media.files import BROKEN_ARCHIVE, archive_read
from retracker.media.labels.containers import DAMAGED, members_of
from retracker.media.labels.individuals import NO_ANIMAL, parts_of, point_name
from retracker.media.labels.records import (
    Label,
    LabelFile,
    LabelFormat,
    LabelledVideo,
    Provenance,
    StoredVideo,
    listed,
)
from retracker.media.track_files import distinct

VERSION = 10
SUFFIX = ".retracker"
PROJECT = f"labels{SUFFIX}"  # of a folder
UPLOADS = "uploads"  # beside it
ABOUT, VIDEO = "project.json", "film"  # in the archive; the video has its suffix, too


def read(path: Path, _video: LabelledVideo) -> LabelFile | None:
    """The clicks and corrections. A point without a name is called as in the app's tables, and is no part."""
    if not (contents := members_of(path, ABOUT.__eq__)):
        return None
    try:
        about = json.loads(contents[0])
        version = index(about["version"])
        file = _labels(path, about) if version <= VERSION else None
    except (*DAMAGED, OverflowError) as error:
        raise ValueError(f"{path}: is no project of ReTracker, or is damaged") from error
    if file is None:
        raise ValueError(f"{path}: was saved by a newer ReTracker (version {version} of the format)")
    return file


def is_project(path: Path) -> bool:
    return bool(members_of(path, ABOUT.__eq__))


def videos_with_edited_tracks(path: Path) -> list[str]:
    """List the videos of a readable project in which animals were exchanged, or intervals marked as wrong."""
    about = json.loads(members_of(path, ABOUT.__eq__)[0])
    return [
        str(video["film"]["name"])
        for video in videos_of(about).values()
        if video.get("exchanges") or any(point.get("wrong") for point in video["points"])
    ]


def videos_of(about: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """The description of each video, by what the names of its members of the archive start with."""
    return {prefix_of(n): video for n, video in enumerate([about, *about.get("others", ())])}


def roles_of(points: Sequence[Mapping[str, Any]]) -> list[tuple[str | None, str]]:
    """The individual and the part of each point of a video. Up to version 4, only its name tells its part."""
    individuals = [None if point.get("individual") is None else str(point["individual"]) for point in points]
    told = parts_of([point["name"] for point in points], individuals)
    parts = [str(point.get("part", part)) for point, part in zip(points, told, strict=True)]
    return list(zip(individuals, parts, strict=True))


def named_roles(
    animals: Sequence[str], parts: Sequence[str], landmarks: Sequence[str]
) -> dict[tuple[str, str], str]:
    """Name each individual and part of a scheme, in the order of labelling."""
    roles = [*product(animals or [""], parts), *product([NO_ANIMAL], landmarks)]
    return {role: point_name(*role) if len(animals) > 1 else role[1] for role in roles}


def project_file(source: Path) -> Path:
    """Where the work on a folder, or on a file of SLEAP, is kept."""
    return source / PROJECT if source.is_dir() else source.with_suffix(SUFFIX)


def prefix_of(n: int) -> str:
    return f"{n + 1}/" if n else ""


def video_member(archive: zipfile.ZipFile, prefix: str) -> str | None:
    return next((name for name in archive.namelist() if name.partition(".")[0] == prefix + VIDEO), None)


def _labels(path: Path, about: dict[str, Any]) -> LabelFile:
    labels: list[Label] = []
    fixed = []  # a pivot or a reference is not to be tracked or learnt
    prefixes: dict[StoredVideo, str] = {}
    for prefix, described in videos_of(about).items():
        film, points = described["film"], described["points"]
        video = StoredVideo.at(film.get("path", film["name"]), (int(film["height"]), int(film["width"])))
        video = video._replace(num_bytes=int(film["bytes"]))
        if any(other.path == video.path for other in prefixes):
            video = video._replace(path=prefix + video.path)
        prefixes[video] = prefix
        names = distinct([point["name"] for point in points])
        for name, point, (individual, part) in zip(names, points, roles_of(points), strict=True):
            if point.get("kind") == "fixed":
                fixed.append(name)
            else:
                labels += _anchors(point, Label(part, nan, nan, nan, individual, video=video, name=name))
    with zipfile.ZipFile(path) as archive:
        stored = {video: video_member(archive, prefix) for video, prefix in prefixes.items()}
    members = {video: member for video, member in stored.items() if member}
    scheme = about.get("scheme", {})
    given = {normalize("NFC", label.part) for label in labels}
    unlabelled = [part for key in ("parts", "landmarks") for part in scheme.get(key, ()) if part not in given]
    left_out = {"the fixed points": fixed, "the parts that are labelled in no frame": unlabelled}
    return LabelFile(
        "ReTracker's app",
        labels,
        ", ".join(f"without {what} ({listed(names)})" for what, names in left_out.items() if names),
        unpack_video=partial(_unpack, path, members) if len(members) == len(prefixes) else None,
        edges=tuple((str(one), str(other)) for one, other in scheme.get("edges", ())),
        unlisted=_unlisted(labels, scheme),
    )


def _unlisted(labels: list[Label], scheme: dict[str, Any]) -> frozenset[str]:
    """Name the points that are not under the app's Names, unless none of the labelled ones is."""
    roles = named_roles(*(scheme.get(key, ()) for key in ("animals", "parts", "landmarks")))
    names = set(roles.values())
    points = {
        (normalize("NFC", one.name), (one.individual, normalize("NFC", one.part)))
        for one in labels
        if one.part
    }
    kept = {name for name, role in points if name in names or role in roles}
    return frozenset(name for name, _ in points if kept and name not in kept)


def _anchors(point: dict[str, Any], common: Label) -> Iterator[Label]:
    """The labels of a point, each with what all of them have in ``common``."""
    predicted = set(point.get("predicted", ()))
    for t, x, y in point["anchors"]:
        provenance = Provenance.PREDICTED if t in predicted else Provenance.PLACED
        if any(first <= t <= last for first, last in point.get("wrong", ())):
            provenance = Provenance.REJECTED
        yield common._replace(frame=int(t), x=float(x), y=float(y), provenance=provenance)
    for t, *estimate in point.get("occluded", ()):
        x, y = map(float, estimate or (nan, nan))
        yield common._replace(frame=int(t), x=x, y=y, provenance=Provenance.OCCLUDED)


def _unpack(path: Path, members: dict[StoredVideo, str], stored: StoredVideo) -> Path:
    """The video, for as long as this process lives."""
    folder = Path(mkdtemp(prefix="retracker-"))
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    name = "".join(filter(str.isprintable, PureWindowsPath(stored.path).name))[-60:]
    video = folder / (name if name.strip(".") else VIDEO)
    try:
        with archive_read(), zipfile.ZipFile(path) as archive:
            with archive.open(members[stored]) as packed, video.open("wb") as file:
                shutil.copyfileobj(packed, file)
    except BROKEN_ARCHIVE as error:
        raise ValueError(f"{path}: the video in it is damaged ({error})") from error
    return video


# It has no endings, since the browser app opens these files as projects.
FORMAT = LabelFormat(title="ReTracker's projects (.retracker)", endings=(), read=read)
