"""The export of all videos' labels as a project of DeepLabCut."""

import re
import zipfile
from collections import Counter
from collections.abc import Iterable, Sequence
from itertools import chain, count
from pathlib import Path, PurePosixPath
from tempfile import TemporaryDirectory
from unicodedata import normalize

from retracker.demo.merging import left_empty
from retracker.media.extracted_frames import VIDEOS, write_labelled_frames, write_portable_configuration
from retracker.media.files import replacing
from retracker.media.labels.formats.deeplabcut import LABELED_DATA
from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import Label, StoredVideo, listed
from retracker.study.errors import Conflict, naming
from retracker.study.project.labelling import points_of
from retracker.study.project.scheme import Scheme
from retracker.study.project.session import Session

TASK = "labels"  # the project's name in DeepLabCut
FORBIDDEN = re.compile(r'[<>:"/\\|?*\x00-\x1f]')  # in the name of a file on Windows
INCOMPLETE = "Left out, as DeepLabCut would learn their other parts as hidden"
ADVICE = "To export such a frame, answer for all its parts under Label"
MAX_STEM_BYTES = 200  # file systems take 255


def write_deeplabcut_project(sessions: Iterable[Session], scheme: Scheme, path: Path) -> list[str]:
    """Write a zip with ``config.yaml`` and ``labeled-data``. Raises UserError if there are no labels.

    It holds the frames in which a person has answered for every point, and no videos. Returns remarks.
    """
    sessions = list(sessions)
    scheme = scheme if scheme.points else _scheme_of_named_points(sessions)
    points = list(scheme.points)
    names = _file_names([session.clip.name for session in sessions])
    labelled = [_labels_of(session, scheme) for session in sessions]
    left_out = [
        f"{session.video.name} (frame{'s' * (len(frames) > 1)} {listed(map(str, frames))})"
        for session, (_, frames) in zip(sessions, labelled, strict=True)
        if frames
    ]
    remarks = [f"{INCOMPLETE}: {listed(left_out)}. {ADVICE}"] if left_out else []
    with TemporaryDirectory(prefix="retracker-") as temporary:
        project = Path(temporary) / TASK
        videos = []
        for session, name, (labels, _) in zip(sessions, names, labelled, strict=True):
            if not labels:
                continue
            clip = session.clip
            video = StoredVideo.at(f"{VIDEOS}/{name}", clip.size)
            folder = project / LABELED_DATA / video.name
            with naming(clip.path, clip.name):
                write_labelled_frames(folder, clip.path, clip.num_frames, labels, points)
            videos.append(video)
        if not videos:
            advice = (
                "answer for all parts of a frame under Label"
                if left_out
                else "name the parts, and place them first"
            )
            raise Conflict(f"there are no labels{' of a whole frame' * bool(left_out)}: {advice}")
        write_portable_configuration(project, videos, points, scheme.edges)

        with replacing(path) as partial, zipfile.ZipFile(partial, "w") as archive:
            for file in sorted(project.rglob("*")):
                archive.write(file, file.relative_to(project))
    unlisted = [name for session in sessions for name in _unlisted_points(session, scheme)]
    return remarks + [f"Left out, as they are not under Names: {listed(unlisted)}"] * bool(unlisted)


def _unlisted_points(session: Session, scheme: Scheme) -> list[str]:
    work = session.work
    keys = {point.key for point in points_of(work, scheme).values()}
    return [point.name for key, point in work.points.items() if point.labels and key not in keys]


def _scheme_of_named_points(sessions: Sequence[Session]) -> Scheme:
    """Make a scheme of points that were named one by one. Beside animals, a point of none is a landmark."""
    points = [point for session in sessions for point in session.points.values() if point.labels]
    has_animals = any(point.individual not in (None, "", NO_ANIMAL) for point in points)
    unstated = NO_ANIMAL if has_animals else ""
    return Scheme.of([(point.individual or unstated, point.part) for point in points], ())


def _labels_of(session: Session, scheme: Scheme) -> tuple[list[Label], list[int]]:
    """List the positions that a person gave in complete frames, and the numbers of the other labelled frames.

    DeepLabCut takes an empty cell for a hidden point. A cell that came empty from its project stays so.
    """
    with session.lock:
        points = points_of(session.work, scheme)
        empty = left_empty(session.work, scheme)
    answered = {(int(label.frame), role) for role, point in points.items() for label in point.answers}
    labels = [
        Label(part, t, x, y, individual)
        for (individual, part), point in points.items()
        for t, x, y in point.labels
    ]
    roles = scheme.points
    frames, known = {t for t, _ in answered}, answered | empty
    incomplete = {t for t in frames if any((t, role) not in known for role in roles)}
    return [label for label in labels if label.frame not in incomplete], sorted(incomplete)


def _file_names(names: Sequence[str]) -> list[str]:
    """Give each video a stem of its own, by which DeepLabCut knows it. Namesakes get their folders' names."""
    paths = [PurePosixPath(normalize("NFC", name)) for name in names]
    uses = Counter(path.stem.casefold() for path in paths)
    files: dict[str, str] = {}  # by the stem without capitals, which Windows and macOS ignore
    for path in paths:
        folders = path.parent.parts if uses[path.stem.casefold()] > 1 else ()
        stem = FORBIDDEN.sub("_", "_".join([*folders, path.stem]))
        stem = stem.encode(errors="ignore")[-MAX_STEM_BYTES:].decode(errors="ignore")
        stem = stem.strip(". ") or "video"
        choices = chain([stem], (f"{stem}_{number}" for number in count(2)))
        free = next(choice for choice in choices if choice.casefold() not in files)
        files[free.casefold()] = free + FORBIDDEN.sub("_", path.suffix or ".mp4")
    return list(files.values())
