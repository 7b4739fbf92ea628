"""``retracker track``: writing a result in the chosen formats, and somewhere else if that fails."""

import shutil
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import mkdtemp

from retracker import shell
from retracker.host import STOPPED
from retracker.media.files import SavedBeside
from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.sources import FrameSource
from retracker.media.sparse_tracks import SparseTracks, with_video
from retracker.media.track_formats import TRACK_FORMATS, WITH_VIDEO, only_confident
from retracker.media.tracked_images import write_index
from retracker.progress import Stage, with_progress
from retracker.results.saving import as_stored, save_tracks
from retracker.results.tracked_frames import Progress, silently
from retracker.shell import FAILURES, Stop, say
from retracker.study.batch import measuring, studies
from retracker.study.batch.corrections import name_lacking_corrections
from retracker.study.batch.options import TrackOptions
from retracker.study.results.result_files import INDEX, Contents, ResultFiles, names_hash
from retracker.types import VideoTracks


def write_result(
    args: TrackOptions,
    files: ResultFiles,
    result: VideoTracks | SparseTracks,
    contents: Contents,
    source: FrameSource,
    stop: Stop,
) -> list[str]:
    """Write each missing format that can be written; returns what went wrong."""

    def is_ended() -> bool:
        """A scheduler kills within seconds. The next run draws instead, unless this is a camera's."""
        return stop() == STOPPED and bool(contents.run)

    def drawing(frames: Iterable, title: str, total: int) -> Iterator:
        for frame in with_progress(frames, f"{title} {files.name}", total, stage=Stage.DRAWING):
            if is_ended():
                raise InterruptedError
            yield frame

    failures = begin_result(files, contents)
    # A run that can go on leaves COLMAP to its end, since the frames so far may be too few for it.
    postponed = ("colmap",) if contents.run and not contents.is_finished else ()
    kinds = [kind for kind in files.missing() if kind not in (INDEX, *postponed, *failures)]
    saved_beside: set[str] = set()
    for kind in sorted(kinds, key=WITH_VIDEO.__contains__):  # videos are slow, and fail most often
        try:
            with suppress(InterruptedError), files.writing(kind, contents) as path:
                write_format(path, kind, result, files.request.video, source, args, drawing)
            result = studies.with_review(result, args, files) if kind == "npz" else result
        except FAILURES as error:
            failures[kind] = not_written(files.path(kind), error)
            if isinstance(error, SavedBeside):
                saved_beside.add(kind)

    formats = [kind for kind in files.request.formats if kind != INDEX]
    lost = lost_formats(formats, (failures.keys() - saved_beside) & set(formats))
    return [*failures.values(), *write_elsewhere(args, files, lost, result, source)]


def begin_result(files: ResultFiles, contents: Contents) -> dict[str, str]:
    """Keep the earlier files that are worth it, and write a missing index; returns what went wrong."""
    name_lacking_corrections(files)
    errors = files.make_room(contents)
    if INDEX in files.missing() and INDEX not in errors:
        try:
            with files.writing(INDEX, contents) as path:
                write_index(path, files.request.stills[: contents.num_frames])
            say(f"wrote {path}, which says what image each frame is")
        except OSError as error:
            errors[INDEX] = error
    return {kind: not_written(files.path(kind), error) for kind, error in errors.items()}


def not_written(path: Path, error: Exception) -> str:
    return f"{path}: cannot be written ({reason_of(error)})"


def lost_formats(formats: Collection[str], failed: Collection[str]) -> list[str]:
    """The tables that failed; and before them the arrays, which hold everything, unless these are safe."""
    tables = [kind for kind in formats if kind not in WITH_VIDEO]
    lost = [kind for kind in tables if kind in failed]
    needs_arrays = "npz" in lost or ("npz" not in tables and bool(lost if tables else failed))
    return list(dict.fromkeys(["npz", *lost])) if needs_arrays else lost


def write_elsewhere(
    args: TrackOptions,
    files: ResultFiles,
    formats: Sequence[str],
    result: VideoTracks | SparseTracks,
    source: FrameSource,
) -> list[str]:
    """Write into a new folder in the first place that takes the first format; returns a line that says so."""
    for place in (".", None) if formats else ():  # None: the temporary folder
        with suppress(*FAILURES):
            folder = Path(mkdtemp(prefix="retracker_rescued_", dir=place)).absolute()
            paths = [folder / files.path(kind).name for kind in formats]
            with suppress(*FAILURES):
                for kind, path in zip(formats, paths, strict=True):
                    write_format(path, kind, result, files.request.video, source, args)
            if paths[0].exists():
                return [f"the tracks are saved as {paths[0]} instead"]
            shutil.rmtree(folder)
    return []


def write_format(
    path: Path,
    kind: str,
    result: VideoTracks | SparseTracks,
    video: str,
    source: FrameSource,
    args: TrackOptions,
    progress: Progress = silently,
) -> None:
    """Write one file, with the options that concern its format."""
    result = with_video(result, pixel_aspect=float(source.pixel_aspect))  # an earlier file lacks it
    result, motion, remark = as_stored(result, kind), None, ""
    if isinstance(result, VideoTracks):
        motion = measuring.motion_for(kind, args, result)
    if isinstance(result, VideoTracks) and TRACK_FORMATS[kind].only_confident:
        threshold = MIN_CONFIDENCE if args.min_confidence is None else args.min_confidence
        result = only_confident(result, threshold)
        share = result.tracks.isfinite().float().mean().item()
        remark = f", with the {share:.0%} of positions that pass --min-confidence {threshold:g}"
    save_tracks(path, kind, result, video, source, args.max_size, motion, progress)
    say(f"wrote {path}{remark}")


def format_options(kind: str, args: TrackOptions, source: FrameSource) -> str:
    """Those of ``write_format``, as text."""
    if TRACK_FORMATS[kind].has_images:
        return names_hash(source.images)
    if TRACK_FORMATS[kind].only_confident:
        return repr(shell.pick(args, "min_confidence"))
    return repr(shell.pick(args, *measuring.OPTIONS)) if kind in ("csv", "mp4") else ""


def reason_of(error: Exception) -> str:
    if isinstance(error, FileExistsError):  # of making a folder that is a link to nowhere
        return "its folder is gone"
    return getattr(error, "strerror", None) or str(error) or "out of memory"
