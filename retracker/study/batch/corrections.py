"""``retracker track --keyframes``: which videos a file corrects, and what becomes of earlier corrections."""

import os
import warnings
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NoReturn

from jaxtyping import Float
from torch import Tensor

from retracker.detection.detector import Detector
from retracker.media.camera import source_name
from retracker.media.files import folded
from retracker.media.folders import pictures_named
from retracker.media.labels.copies import are_copies
from retracker.media.labels.formats.project import is_project, videos_with_edited_tracks
from retracker.media.labels.naming import known_names
from retracker.media.labels.nearby import other_namesake, videos_named, videos_near
from retracker.media.labels.pairings import PAIR_THEM, PAIRINGS
from retracker.media.labels.queries import Labels
from retracker.media.labels.reading import labels_by_video
from retracker.media.labels.records import Label, LabelledVideo, StoredVideo, listed
from retracker.media.labels.resolving import Evidence, Fit, Wanted, resolve
from retracker.media.labels.tracked_video import tracked_files, tracked_video
from retracker.media.labels.videos import (
    entries_of,
    labels_of_video,
    placed_labels,
    stands_alone,
    wanted_video,
)
from retracker.media.sources import FrameSource
from retracker.media.track_files import holds_tracks, read_track_file
from retracker.media.tracked_images import find_images, image_name
from retracker.shell import say
from retracker.study.batch import tables
from retracker.study.results.inputs import Video, is_live
from retracker.study.results.output_names import owner_of, place_of, possible_names, record_of
from retracker.study.results.result_files import Request, ResultFiles, earlier_files
from retracker.types import VideoTracks

ALONE = "track the video that it corrects by itself"

ByVideo = Mapping[StoredVideo, list[Label]]


def corrected_videos(path: Path | None, videos: Sequence[Video]) -> frozenset[Video]:
    """Choose the videos that get a file's corrections.

    Raises ValueError for a doubt, or if none does, unless the file is a project of the app.
    """
    if path is None:
        return frozenset()
    with warnings.catch_warnings(action="ignore"):  # a video has its say when its turn comes
        chosen = _of_result(path, videos) if holds_tracks(path) else _of_labels(path, videos)
    if not chosen:
        say(f"{path} corrects none of these videos")
    elif len(chosen) < len(videos):
        say(f"{path} corrects only {_listed(chosen)}")
    tracked = tracked_video(path)
    if others := [video for video in chosen if tracked.is_other_file(Path(video.where))]:
        say(
            f"{path}: was tracked in another file than {_listed(others)}; check that it is the same recording"
        )
    return frozenset(chosen)


def _of_labels(path: Path, videos: Sequence[Video]) -> list[Video]:
    """The videos of a project, or of a table. That of a single video is checked when it is read."""
    if is_project(path):
        return _of_study(path, videos)
    if len(videos) == 1:
        stated = _table(path).stated
        if stated is not None and stated.resolve() != _labelled(videos[0]).place:
            raise ValueError(f"{path}: is paired with {stated} in {PAIRINGS}, not with {videos[0].where}")
        if (
            stated is None
            and not is_live(videos[0].where)
            and (other := other_namesake(path, _labelled(videos[0])))
        ):
            say(f"{path} is named after {other.path}, but is given for {videos[0].where}")
        return list(videos)
    named = _named_like(path, videos)
    likeliest = named or videos[0]  # Fiji's units are those of its video
    by_video, unreadable = labels_by_video(path, _labelled(likeliest))
    for video in videos:
        if reason := unreadable.get(_labelled(video).stem):
            raise ValueError(reason)
    if any(stored.name for stored in by_video):
        return _proofread(path, by_video, _with_labels(path, by_video, videos))
    return [named or _refuse_nameless(path, videos)]


def _proofread(path: Path, by_video: ByVideo, videos: list[Video]) -> list[Video]:
    """Pass over the videos that have only predictions, if a person has corrected others."""

    def is_corrected(video: Video) -> bool:
        entries, _ = entries_of(by_video, _labelled(video), path)
        return any(placed_labels(by_video[wanted.stored]) for wanted in entries)

    return list(filter(is_corrected, videos)) or videos


def _of_study(path: Path, videos: Sequence[Video]) -> list[Video]:
    """Choose the videos that a project of the app has labels of. Most videos of a study have none."""
    by_video, _ = labels_by_video(path, LabelledVideo(None))
    if edited := listed(videos_with_edited_tracks(path)):
        say(f"{path}: exchanges and wrong intervals are applied only to the study's own results ({edited})")
    return _with_labels(path, by_video, videos, may_lack=True) if by_video else []


def _of_result(path: Path, videos: Sequence[Video]) -> list[Video]:
    """The video that a result was tracked in, or its copies."""
    wanted = wanted_video(tracked_video(path), [], path)
    by_file = {_labelled(video): video for video in videos}
    result = read_track_file(path)
    if result.checksums is not None:
        own = [video for file, video in by_file.items() if wanted.is_at_its_path(file)]
        return _with_images(path, result, own or videos)
    if not wanted.stored.name:
        video = videos[0] if len(videos) == 1 else _named_like(path, videos) or _refuse_nameless(path, videos)
        say(f"{path}: does not say which video it is of, and is taken to be of {_listed([video])}")
        return [video]

    nearby = videos_near(wanted, Path(videos[0].where).parent)
    if any(map(wanted.is_namesake, by_file)):  # only a file that is proven overrules one that was given
        nearby = [file for file in nearby if wanted.fit(file) is Fit.SAME]
    match = resolve(wanted, [*by_file, *map(LabelledVideo, tracked_files(path)), *nearby])
    is_sure = match.evidence > Evidence.ONLY or stands_alone(match.video, wanted.stored.name)
    if match.video in by_file and is_sure:
        if match.evidence < Evidence.PATH:
            say(f"{path}: its video {wanted.stored.path} has moved, and is taken to be {match.video.path}")
        return [by_file[match.video]]
    original = match.video.path if match.evidence > Evidence.ONLY else None
    if copies := [video for video in videos if original and are_copies(Path(video.where), original)]:
        return copies
    if not match.evidence and any(map(wanted.is_namesake, match.others)):
        raise _undecided(path, wanted, match.others)
    raise ValueError(
        f"{path}: is a result of {original or wanted.stored.path}, not of {_listed(videos)}; {ALONE}"
    )


def _with_images(path: Path, result: VideoTracks, videos: Sequence[Video]) -> list[Video]:
    """The videos that have some of a result's corrected images."""
    given = result.queries if result.keyframes is None else result.keyframes[:, 1:]
    if given is None:
        raise ValueError(f"{path}: holds no keyframes")
    frames = sorted(set(given[:, 0].long().tolist()))
    holders = [one for one in videos if find_images(result, frames, one.frames or pictures_named(one.where))]
    names = listed(image_name(result, frame) for frame in frames)
    if not holders:
        raise ValueError(f"{path}: corrects {names}, but no such image is in {_listed(videos)}; {ALONE}")
    if len(holders) > 1 and not result.is_stills:
        raise ValueError(f"{path}: corrects {names}, of which {_listed(holders)} all have copies; {ALONE}")
    return holders


def _with_labels(
    path: Path, by_video: ByVideo, videos: Sequence[Video], *, may_lack: bool = False
) -> list[Video]:
    """The videos of which a file has labels. No labelled frame goes to two of them."""
    rivals: dict[tuple[StoredVideo, object], dict[Video, None]] = {}
    reasons = []
    for video in videos:
        labelled = _labelled(video)
        if len(videos) > 1 and not entries_of(by_video, labelled, path)[0]:
            continue
        try:
            labels, _ = labels_of_video(by_video, labelled, path)
        except ValueError as error:
            reasons.append(str(error))
            continue
        for label in labels:
            rivals.setdefault((label.video, label.image or label.frame), {})[video] = None

    claims = dict.fromkeys((stored, tuple(own)) for (stored, _), own in rivals.items())
    chosen = {_one_of(path, wanted_video(stored, by_video[stored], path), own) for stored, own in claims}
    used = {stored for stored, _ in rivals}
    unused = listed(stored.path or stored.name for stored in by_video if stored not in used)
    if not (chosen or may_lack):
        reason = "; ".join(reasons) or f"{path}: holds labels of {unused}, not of {_listed(videos)}"
        raise ValueError(f"{reason}; {ALONE}" if len(videos) > 1 else reason)
    for reason in () if chosen else reasons:
        say(reason)
    if unused:
        say(f"{path}: its labels of {unused} are of none of these videos")
    return [video for video in videos if video in chosen]


def _one_of(path: Path, wanted: Wanted, videos: Sequence[Video]) -> Video:
    """Choose among videos that may each be a labelled one."""
    if len(videos) == 1:
        return videos[0]
    by_file = {_labelled(video): video for video in videos}
    match = resolve(wanted, by_file)
    if match.video not in by_file:
        raise _undecided(path, wanted, list(by_file))
    return by_file[match.video]


def _undecided(path: Path, wanted: Wanted, candidates: Sequence[LabelledVideo]) -> ValueError:
    doubt = f"its labels of {wanted.stored.name} may be of any of {listed(one.title for one in candidates)}"
    return ValueError(f"{path}: {doubt}; {ALONE}, or {PAIR_THEM}")


def _named_like(path: Path, videos: Sequence[Video]) -> Video | None:
    """Find the video whose results may have a table's name. If such a video lies beside it, that is meant."""
    by_file = {_labelled(video): video for video in videos}
    name = folded(path.stem)
    named = [file for file, video in by_file.items() if name in map(folded, possible_names(video.where))]
    wanted = _table(path)
    beside = [] if any(map(wanted.is_at_its_path, named)) else videos_named(path.stem, path.parent)
    return by_file.get(resolve(wanted, by_file if wanted.stated else [*named, *beside]).video)


def _table(path: Path) -> Wanted:
    """Describe the video of a table, which has only the table's name."""
    return Wanted(StoredVideo.at(path.name), path)


def _refuse_nameless(path: Path, videos: Sequence[Video]) -> NoReturn:
    namesakes = [video for video in videos if possible_names(video.where)[0] == path.stem]
    example = possible_names(namesakes[0].where)[-1] if namesakes else possible_names(videos[0].where)[0]
    remedy = f"name it after its video, as in {example}{path.suffix}, or {ALONE}"
    raise ValueError(f"--keyframes {path}: does not say which of the {len(videos)} videos it is of; {remedy}")


def _labelled(video: Video) -> LabelledVideo:
    return LabelledVideo(Path(source_name(video.where)), video.frames)


def _listed(videos: Sequence[Video]) -> str:
    return listed(source_name(video.where) for video in videos)


def corrected(
    detector: Detector, path: Path, source: FrameSource
) -> tuple[Detector, Float[Tensor, "M 3"] | None]:
    """Give a detector a file's keyframes of this video. Also return those of them that no person placed."""
    labels = tables.read_for_video(path, source, keyframes=True)
    if labels.names is None:
        raise ValueError("--keyframes: expected a name for each, which says what point it is")
    queries = tables.in_window(labels.queries, source.window)
    detector = detector.with_keyframes(queries, labels.names, labels.individuals)
    if labels.records and labels.predicted is not None:
        say(
            f"{path}: no position of this video is marked as placed by a person; if you edited some, give "
            "these as a table with the columns t, x, y and name"
        )
    if repeated := _repeated(labels, labels.names, detector):
        say(
            f"{path}: has several positions of {listed(repeated)}, of which the last is used; if they are of "
            "different animals, name each one's individual"
        )
    if source.is_stills:  # a frame's number means another image once the folder has changed
        frames = sorted(set(queries[:, 0].long().tolist()) & set(range(len(source.images))))
        _refuse_other_image(path, frames, source.images)
        say(f"{path} corrects {listed(f'{source.images[t].name} (frame {t})' for t in frames)}")
    return detector, labels.predicted


def _refuse_other_image(path: Path, frames: list[int], images: Sequence[Path]) -> None:
    """A table that was made on one photograph has its points in frame 0, whichever that photograph is."""
    named = [t for t, image in enumerate(images) if image.stem == path.stem]
    if frames == [0] and named and 0 not in named:
        problem = f"is named after {images[named[0]].name}, but would correct {images[0].name}"
        raise ValueError(f"{path}: {problem}; give its points as a table t,x,y,name with t = {named[0]}")


def _repeated(labels: Labels, names: Sequence[str], detector: Detector) -> list[str]:
    """List the detector's points that have different keyframes in one frame."""
    points = known_names(names, labels.individuals, dict(zip(detector.names, detector.points, strict=True)))
    positions: dict[str, set[tuple[float, float]]] = {}
    for point, (t, x, y) in zip(points, labels.queries.tolist(), strict=True):
        positions.setdefault(f"{point} in frame {t:.0f}", set()).add((x, y))
    return [cell for cell, own in positions.items() if len(own) > 1]


def with_earlier_corrections(request: Request, planned: str) -> Request:
    """Take over the latest run that differs only by its keyframes, if its tracks were saved."""
    origin = request.uncorrected_run or request.run
    runs = [
        (files.name, written.contents)
        for files in _of_video(request, planned)
        for written in files.written.values()
        if written.contents.uncorrected_run == origin or written.contents.run == request.uncorrected_run != ""
    ]
    for name, contents in reversed(runs):
        corrected = replace(request, run=contents.run, uncorrected_run=contents.uncorrected_run)
        done = ResultFiles(corrected, name)
        if done.has_tracks() or done.is_complete():
            return corrected
    return request


def name_lacking_corrections(files: ResultFiles) -> None:
    """Say which earlier keyframes and edits are not in the files that are about to be written."""
    request = files.request
    if files.is_complete():
        return
    earlier = _of_video(request, files.name)
    written = (own.contents for one in earlier for own in one.written.values())
    runs = [contents.run for contents in written if contents.uncorrected_run]
    if runs and not request.uncorrected_run:
        remedy = "if they are of this recording, give those --keyframes again"
        say(f"the new files of {request.video} lack the corrections of an earlier result; {remedy}")
    elif runs and request.run not in runs:
        say(f"{request.video} was corrected before; of those keyframes, only the ones given again count")
    elif runs and request.run != runs[-1]:
        say(f"the new files of {request.video} lack its latest corrections; give those --keyframes again")

    for path in (one.path("npz") for one in earlier if "npz" in one.written and not one.is_unchanged("npz")):
        if not any(map(path.samefile, request.inputs)):
            remedy = "to export them, open it with retracker.read_tracks and save it in another format"
            say(f"the new files lack the edits in {path}; {remedy}")


def _of_video(request: Request, planned: str) -> list[ResultFiles]:
    """List the results of this video, the latest last. A namesake that is gone may have moved here."""

    def is_own(files: ResultFiles) -> bool:
        owner = owner_of(request.out, files.name)
        if owner is None or owner == place_of(request.video):
            return True
        if os.path.exists(owner):
            return False
        with suppress(OSError, ValueError):
            return not tracked_video(files.path("npz")).is_other_file(Path(request.video))
        return True

    own = filter(is_own, earlier_files(request, planned))
    return sorted(own, key=lambda files: record_of(request.out, files.name).stat().st_mtime_ns)
