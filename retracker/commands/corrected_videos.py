"""``retracker track --keyframes``: which of a command's videos a file of corrections belongs to."""

import filecmp
import os
import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path, PureWindowsPath

from retracker.commands.inputs import Video, is_live
from retracker.commands.output_names import folded, place_of, possible_names
from retracker.commands.shell import say
from retracker.media.camera import source_name
from retracker.media.files import open_npz
from retracker.media.folders import is_result, pictures_named
from retracker.media.labels.formats.project import is_project, videos_with_edited_tracks
from retracker.media.labels.nearby import find_video, video_named
from retracker.media.labels.reading import labels_by_video
from retracker.media.labels.records import Label, LabelledVideo, StoredVideo, listed
from retracker.media.labels.tracked_video import tracked_video
from retracker.media.labels.video_names import beginnings, namesakes
from retracker.media.labels.videos import labels_of_video, placed_labels
from retracker.media.track_files import holds_tracks, read_track_file
from retracker.media.tracked_images import find_images, image_name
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
        _remark_on_name(path, videos[0])
        return list(videos)
    likeliest, *_ = *_named_like(path, videos), *videos  # Fiji's units are those of its video
    by_video, unreadable = labels_by_video(path, _labelled(likeliest))
    for video in videos:
        if reason := unreadable.get(_labelled(video).stem):
            raise ValueError(reason)
    if any(stored.name for stored in by_video):
        return _proofread(by_video, _with_labels(path, by_video, videos))
    return [_by_name(path, videos)]


def _proofread(by_video: ByVideo, videos: list[Video]) -> list[Video]:
    """Pass over the videos that have only predictions, if a person has corrected others."""
    placed = {stored for stored, labels in by_video.items() if placed_labels(labels)}
    return [video for video in videos if placed.intersection(namesakes(by_video, _labelled(video)))] or videos


def _of_study(path: Path, videos: Sequence[Video]) -> list[Video]:
    """Choose the videos that a project of the app has labels of. Most videos of a study have none."""
    by_video, _ = labels_by_video(path, LabelledVideo(None))
    if edited := listed(videos_with_edited_tracks(path)):
        say(f"{path}: exchanges and wrong intervals are applied only to the study's own results ({edited})")
    return _with_labels(path, by_video, videos, may_lack=True) if by_video else []


def _of_result(path: Path, videos: Sequence[Video]) -> list[Video]:
    """The video that a result was tracked in, or its copies."""
    with open_npz(path, "tracks") as archive:
        source, typed = (str(archive[key]) if key in archive else "" for key in ("source", "video"))
    place = place_of(str(path.parent / source)) if source else ""
    own = [video for video in videos if place_of(video.where) == place]
    result = read_track_file(path)
    if result.checksums is not None:
        return _with_images(path, result, own or videos)
    if own := _of_tracked_size(path, Path(place), videos) or own:
        return own
    stored = StoredVideo.at(max(source, typed, key=len))
    if (
        stored.name
        and not os.path.exists(place)
        and not any(namesakes([stored], _labelled(one)) for one in videos)
    ):
        place = str(find_video(stored, path, Path(videos[0].where).parent) or "")
    if os.path.exists(place):
        if copies := [video for video in videos if _is_copy(video, place)]:
            return copies
        raise ValueError(f"{path}: is a result of {place}, not of {_listed(videos)}; {ALONE}")

    if stored.name:
        by_video, _ = labels_by_video(path, LabelledVideo(None))
        labels = [label._replace(video=stored) for of_video in by_video.values() for label in of_video]
        if not labels:
            raise ValueError(f"{path}: holds no keyframes")
        chosen = _with_labels(path, {stored: labels}, videos)
        say(f"{path}: its video {stored.path} has moved, and is taken to be {_listed(chosen)}")
        return chosen
    video = videos[0] if len(videos) == 1 else _by_name(path, videos)
    say(f"{path}: does not say which video it is of, and is taken to be of {_listed([video])}")
    return [video]


def _of_tracked_size(path: Path, place: Path, videos: Sequence[Video]) -> list[Video]:
    """Find a result's video if another file has its place, as after the result or the video was moved."""
    tracked = tracked_video(path)
    if not tracked.is_other_file(place):
        return []
    named = [video for video in videos if namesakes([tracked], _labelled(video))]
    files = [video for video in named if os.path.isfile(video.where)]
    fitting = [video for video in files if not tracked.is_other_file(Path(video.where))]
    return [_likest(path, tracked, fitting)] if fitting else []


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
        if len(videos) > 1 and not namesakes(by_video, labelled):
            continue
        try:
            labels, _ = labels_of_video(by_video, labelled, path)
        except ValueError as error:
            reasons.append(str(error))
            continue
        for label in labels:
            rivals.setdefault((label.video, label.image or label.frame), {})[video] = None

    chosen = {_likest(path, stored, list(own)) for (stored, _), own in rivals.items()}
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


def _likest(path: Path, stored: StoredVideo, videos: Sequence[Video]) -> Video:
    """Of videos that may all be a labelled one, the one whose path ends most like its own."""
    if len(videos) == 1:
        return videos[0]
    wanted = list(map(folded, PureWindowsPath(stored.path).parts[::-1]))
    likeness = {}
    for video in videos:
        parts = list(map(folded, PureWindowsPath(os.path.abspath(video.where)).parts[::-1]))
        likeness[video] = len(os.path.commonprefix([wanted, parts]))
    most = max(likeness.values())
    best = [video for video in videos if likeness[video] == most]
    if len(best) > 1:
        raise ValueError(f"{path}: its labels of {stored.name} may be of any of {_listed(best)}; {ALONE}")
    return best[0]


def _by_name(path: Path, videos: Sequence[Video]) -> Video:
    """The one video after which a file is named."""
    named = _named_like(path, videos)
    if len(named) != 1:
        example = f"{possible_names((named or videos)[0].where)[-1 if named else 0]}{path.suffix}"
        remedy = f"name it after its video, as in {example}, or {ALONE}"
        raise ValueError(
            f"--keyframes {path}: does not say which of the {len(videos)} videos it is of; {remedy}"
        )
    return named[0]


def _named_like(path: Path, videos: Sequence[Video]) -> list[Video]:
    """The videos whose results may have a file's name. If such a video lies beside it, no other is meant."""
    named = [video for video in videos if folded(path.stem) in map(folded, possible_names(video.where))]
    folder = path.parent.resolve()
    beside = [video for video in named if Path(video.where).absolute().parent.resolve() == folder]
    return beside if beside or video_named(path.stem, folder) else named


def _remark_on_name(path: Path, video: Video) -> None:
    """Say so if a file that is given for one video is named after another."""
    if is_live(video.where) or _named_like(path, [video]):
        return
    folders = path.parent, Path(video.where).parent
    stems = beginnings(path.stem)
    other = next(filter(None, (video_named(stem, folder) for stem in stems for folder in folders)), None)
    if other is not None and not is_result(other) and place_of(str(other)) != place_of(video.where):
        say(f"{path} is named after {other}, but is given for {video.where}")


def _is_copy(video: Video, place: str) -> bool:
    return os.path.isfile(video.where) and filecmp.cmp(video.where, place, shallow=False)


def _labelled(video: Video) -> LabelledVideo:
    return LabelledVideo(Path(source_name(video.where)), video.frames)


def _listed(videos: Sequence[Video]) -> str:
    return listed(source_name(video.where) for video in videos)
