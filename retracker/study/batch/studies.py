"""``retracker track`` into the folder of a study's results, whose labels and review then count."""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import torch

from retracker.detection.detector import Detector
from retracker.media.sources import FrameSource
from retracker.media.sparse_tracks import SparseTracks
from retracker.media.track_files import frame_numbers, in_rows
from retracker.results import TrackResult, read_dense_tracks
from retracker.shell import say
from retracker.study.batch import detecting
from retracker.study.batch.options import TrackOptions
from retracker.study.project.reviewed import restore_record
from retracker.study.project.saved_study import SavedStudy, study_at, study_root
from retracker.study.results.following import planned_names
from retracker.study.results.output_names import located
from retracker.study.results.result_files import Contents, ResultFiles, files_named
from retracker.study.results.result_folder import Result
from retracker.types import VideoTracks


def study_of(args: TrackOptions) -> SavedStudy | None:
    """Find the study whose videos a detector tracks. Raises ValueError if its project is damaged."""
    return study_at(args.out) if detecting.has_detector(args) else None


def for_study(args: TrackOptions) -> TrackOptions:
    """A study always gets its .npz files first, and its own project need not be given as keyframes.

    A subfolder of its results stands for them all: else a run there would pass over the review.
    """
    top, _ = located(args.out / "result")
    if top != args.out and study_of(replace(args, out=top)):
        args = replace(args, out=top)
    if (study := study_of(args)) is None:
        return args
    say(f"the results include the labels and the review in {study.project}")
    is_own = args.keyframes is not None and args.keyframes.resolve() == study.project.resolve()
    return replace(args, save=f"npz,{args.save}", keyframes=None if is_own else args.keyframes)


def result_names(args: TrackOptions, videos: Sequence[str], root: Path | None) -> list[str]:
    """Plan the names of some videos' results. None replaces that of a video which the study has elsewhere."""
    study = study_of(args)
    names = planned_names(
        videos,
        args.out,
        study_root(args.out) if study else root,
        study.videos() if study else (),
        args.inputs,
    )
    for video, name in zip(videos, names, strict=True):
        files = files_named(args.out, name, video)
        if study and "npz" in files.existing() and "npz" not in files.written:
            restore_record(study.record(Path(video)), Result.among(files))
    return names


def with_labels(detector: Detector, args: TrackOptions, source: FrameSource) -> Detector:
    """Give a detector the study's labels of a video as keyframes."""
    if (study := study_of(args)) is None:
        return detector
    window = source.window
    rows = [
        (point, (t - window.start) / window.stride, x, y)
        for point, t, x, y in study.keyframes(Path(source.where), detector)
        if int(t) in range(window.start, window.end or int(t) + 1, window.stride)
    ]
    return replace(detector, keyframes=torch.tensor(rows, dtype=torch.float64).reshape(-1, 4))


def apply_review(args: TrackOptions, files: ResultFiles) -> None:
    """Put the study's edits into the .npz of this run, unless it has them."""
    if (study := study_of(args)) is None or "npz" not in files.written:
        return
    if files.written["npz"].contents.run == files.request.run:
        if remark := study.update(Path(files.request.video), files.name):
            say(f"{files.request.video}: {remark}")


def with_review(
    result: VideoTracks | SparseTracks, args: TrackOptions, files: ResultFiles
) -> VideoTracks | SparseTracks:
    """Review a result whose .npz has just been written, for the formats that follow."""
    apply_review(args, files)
    return reviewed_tracks(files) if files.review() else result


def reviewed_tracks(files: ResultFiles) -> TrackResult:
    """Read the .npz in the frames of its run. It has more if a short trial has followed the review."""
    files.begin_converting()
    result = read_dense_tracks(files.path("npz"))
    frames = files.written["npz"].contents.frames
    return in_rows(result, [row for row, t in enumerate(frame_numbers(result)) if t in frames])


def as_reviewed(contents: Contents, files: ResultFiles) -> Contents:
    """Count only the doubts that the review has left."""
    review = files.review()
    return contents if review is None else replace(contents, doubtful=review.doubtful)
