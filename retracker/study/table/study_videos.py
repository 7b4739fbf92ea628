"""What a study's table is made of: each video with its result, and the results that belong to none."""

import os
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

from retracker.media.folders import videos_below
from retracker.media.labels.formats.project import project_file
from retracker.media.series import natural_order
from retracker.results import TrackResult, read_tracks
from retracker.study.project.descriptions import About
from retracker.study.project.saved_study import (
    SavedStudy,
    name_in,
    result_name,
    results_folder,
    study_at,
)
from retracker.study.review.reviewed import restore_record, were_removed
from retracker.study.table.other_results import OtherResults
from retracker.study.videos.importing import contents_of
from retracker.study.videos.listing import UNUSED, Summary
from retracker.study.videos.result_folder import ResultFolder
from retracker.study.videos.states import Results, State


class StudyVideo(NamedTuple):
    """A video of a study with its reviewed result, or a result that stands for its video."""

    name: str  # its path within the study
    path: Path
    result: Path | None  # None also if the file could not be given the latest edits
    is_finished: bool
    failure: str  # why it has no result, if that is known
    about: About  # what the project says of it; empty if nobody has worked on it
    is_outdated: bool = False

    @property
    def is_foreign(self) -> bool:
        """Whether another program has written its result."""
        return self.result is not None and self.result.suffix != ".npz"

    def tracks(self, min_confidence: float) -> TrackResult:  # noqa: ARG002
        """Read its result. Another program's positions are hidden below this likelihood."""
        assert self.result is not None
        return read_tracks(self.result)

    @staticmethod
    def of(
        name: str, path: Path, about: About | None, summary: Summary, results: Results, failure: str
    ) -> "StudyVideo":
        result = results.of(path)
        if failure or result is None or were_removed(about, result):
            cause = failure or results.failure_of(path)
            return StudyVideo(name, path, None, is_finished=False, failure=cause, about=about or {})
        detected = (about or {}).get("detected", 0)
        is_finished = detected == 1 or (result.contents.is_finished if result.contents.run else not detected)
        is_outdated = (
            result.video.has_other_contents(path) or results.state_of(path, summary) is not State.DONE
        )
        return StudyVideo(name, path, result.path, is_finished, "", about or {}, is_outdated)


def study_videos(folder: Path) -> list[StudyVideo]:
    """List the videos of a study or of a folder of results, after writing the results that lack edits.

    The other results below the folder come last. Raises ValueError if the project is damaged.
    """
    folder = folder.resolve()
    out = results_folder(project_file(folder))
    if not (out.is_dir() or project_file(folder).is_file()):
        out = folder
    study = study_at(out)
    if study is not None:
        source, listed = study.source, study.videos()
    else:
        source, listed = folder, [] if out == folder else contents_of(folder).videos
    with closing(Results(out, "tiny", "cpu")) as results:
        results.find_videos(listed or videos_below(folder))
        if study and study.has_detector:
            results.open_detector()
        has_videos = bool(study and listed) or any(map(results.of, listed))
        names = {video: name_in(source, video).as_posix() for video in listed}
        videos = _reviewed(names if has_videos else _named_by_results(results, study), results, study)

    others = OtherResults(results, [video.path for video in videos])
    for name, file in others.below(folder).items():
        failure = others.why_not_in_study(file) if has_videos else others.why_no_animal(file)
        videos.append(StudyVideo(name, file, None if failure else file, not failure, failure, {}))
    return videos


def _reviewed(names: dict[Path, str], results: Results, study: SavedStudy | None) -> list[StudyVideo]:
    failures = {}
    for video in names:
        result = results.of(video)
        if study and result and not result.is_recorded and restore_record(study.about(video), result):
            results.forget(result.name)
        try:
            if study and study.is_behind(video, results.of(video)):
                name = result_name(video, results, names)
                study.update(video, name)
                results.forget(name)
        except ValueError as error:
            failures[video] = str(error).removeprefix(f"{video.name}: ")
    results.scan()
    descriptions = study.descriptions(names) if study else {}
    videos = []
    for video, name in names.items():
        about = descriptions.get(video)
        summary = study.summary(video, about) if study else UNUSED
        videos.append(StudyVideo.of(name, video, about, summary, results, failures.get(video, "")))
    return videos


def _named_by_results(results: ResultFolder, study: SavedStudy | None) -> dict[Path, str]:
    """Name the videos that the results are of. A file that was put there by hand keeps its own name."""
    sources = [source for source, result in results.by_video.items() if study or result.is_recorded]
    videos = [Path(os.path.normpath(results.folder.resolve() / source)) for source in sources]
    videos.sort(key=lambda video: [natural_order(Path(part)) for part in video.parts])
    depth = len(os.path.commonprefix([video.parent.parts for video in videos]))
    return {video: "/".join(video.parts[depth:]) for video in videos}
