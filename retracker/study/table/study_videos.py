"""What a study's table is made of: each video with its result, and the results that belong to none."""

import os
from collections.abc import Mapping
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import torch

from retracker.media.labels.formats.deeplabcut import DRAWN
from retracker.media.labels.formats.project import project_file
from retracker.media.track_files import stored_frame_size
from retracker.results import TrackResult, read_dense_tracks
from retracker.study.batch.states import ResultStates, State
from retracker.study.project.listing import UNUSED, WorkDone
from retracker.study.project.records import VideoRecord, edits_hash
from retracker.study.project.reviewed import is_behind, restore_record, were_removed
from retracker.study.project.saved_study import (
    NEEDS_VIDEO,
    SavedStudy,
    name_in,
    result_name,
    results_folder,
    study_at,
    study_root,
)
from retracker.study.project.sources import contents_of
from retracker.study.results.analyses import Analysis
from retracker.study.results.contents import path_order
from retracker.study.results.foreign_results import ForeignResults
from retracker.study.results.inputs import recordings_below
from retracker.study.results.output_names import earlier_number, note_folders
from retracker.study.results.result_files import files_named
from retracker.study.results.result_folder import Result, ResultFolder
from retracker.study.setup.setups import NO_SETUP, Setup
from retracker.study.table.other_results import OtherResults, videos_of


class StudyVideo(NamedTuple):
    """A video of a study with its reviewed result, or a result that stands for its video."""

    name: str  # its path within the study
    path: Path
    result: Path | None  # None also if the file could not be given the latest edits
    is_finished: bool
    failure: str  # why it has no result, if that is known
    record: VideoRecord | None = None  # None if nobody has worked on it
    setup: Setup = NO_SETUP  # that the record is linked to
    is_outdated: bool = False
    analysis: Analysis | None = None  # if another program has written its result
    is_earlier: bool = False  # another video has taken its path
    is_in_app: bool = False  # its study has a project

    @property
    def is_foreign(self) -> bool:
        """Whether another program has written its result."""
        return self.analysis is not None

    def tracks(self, min_confidence: float) -> TrackResult:
        """Read its result. Another program's positions are hidden below this likelihood."""
        assert self.result is not None
        if self.analysis is not None:
            has_video = self.path != self.result and self.path.is_file()
            return self.analysis.tracks(self.path if has_video else None, min_confidence)
        tracks = read_dense_tracks(self.result)
        if self.is_in_app and tracks.ids is None and not (self.record and self.record.points):
            # The app counts points from 1, and so does a result once it has been edited there.
            return replace(tracks, ids=1 + torch.arange(tracks.visible.shape[1]))
        return tracks

    def frame_size(self) -> tuple[int, int] | None:
        """The size of the frames in which its tracks or its labels lie, if their files state it."""
        if self.analysis is not None:
            return self.analysis.frame_size
        labelled = (self.record.video.height, self.record.video.width) if self.record else None
        return (stored_frame_size(self.result) if self.result else None) or labelled

    def with_analysis(self, analysis: Analysis | None) -> StudyVideo:
        """Give it another program's result, unless that would hide a failure of the user's own work."""
        if analysis is None or (self.failure and self.record and self.record.points):
            return self
        return self._replace(result=analysis.file, is_finished=True, failure="", analysis=analysis)

    def in_project(self, setups: Mapping[str, Setup]) -> StudyVideo:
        """Make it a video of the app's project, and give it its own among the setups of that."""
        setup = setups.get(self.record.link.key, NO_SETUP) if self.record else NO_SETUP
        return self._replace(setup=setup, is_in_app=True)

    @staticmethod
    def without_result(name: str, path: Path, failure: str = "") -> StudyVideo:
        return StudyVideo(name, path, None, is_finished=False, failure=failure)

    @staticmethod
    def of(
        name: str, path: Path, record: VideoRecord | None, done: WorkDone, results: ResultStates, failure: str
    ) -> StudyVideo:
        result = results.of(path)
        if failure or result is None or were_removed(record, result):
            cause = failure or results.failure_of(path)
            return StudyVideo(name, path, None, is_finished=False, failure=cause, record=record)
        is_outdated = results.state_of(path, done) is not State.DONE
        return StudyVideo(
            name, path, result.path, _is_whole(result, record), "", record, is_outdated=is_outdated
        )


def study_videos(folder: Path) -> list[StudyVideo]:
    """List the videos of a study or of a folder of results, after writing the results that lack edits.

    The other results below the folder come last. Raises ValueError if the project is damaged.
    """
    folder = folder.resolve()
    out = results_in(folder)
    study = study_at(out)
    source = study.source if study else folder
    listed = study.videos() if study else [] if out == folder else contents_of(folder).videos
    with closing(ResultStates(out, "tiny", "cpu")) as results:
        present = listed or list(recordings_below(folder))
        note_folders(out, present, study_root(out))
        results.find_videos(present)
        if study and study.has_detector:
            results.open_detector()
        names = {video: _name_of(video, source, study) for video in present if is_filmed(video, results)}
        replaced = {result.video.place for result in results.replaced}
        has_results = any(results.of(video) or os.path.realpath(video) in replaced for video in listed)
        has_videos = bool(study and listed and names) or has_results
        videos = _reviewed(names if has_videos else _named_by_results(results, study), results, study)
    earlier = earlier_videos({video.path: video.name for video in videos}, results, study)
    loose = _loose_results(folder, videos, results, has_videos=has_videos)

    # The results of other programs go to the videos that have none of ours.
    tracked = tracked_videos({video.path: video.record for video in videos}, results)
    tracked |= videos_of([one.result for one in loose if one.result], names)
    root = source if source.is_dir() else source.parent
    foreign = ForeignResults(root, [*names, *tracked], tracked)
    if not has_videos and any(map(foreign.of, names)):
        has_videos = True
        videos = _among_all(videos, names, tracked)
    videos = [video.with_analysis(foreign.of(video.path)) for video in videos]
    for name, analysis in ({} if has_videos else foreign.without_video()).items():
        videos.append(StudyVideo.without_result(name, analysis.file).with_analysis(analysis))
    for name, cause in foreign.left_out(has_videos=has_videos).items():
        loose.append(StudyVideo.without_result(name, root / name, cause))
    return videos + earlier + loose


def earlier_videos(
    names: Mapping[Path, str], results: ResultFolder, study: SavedStudy | None
) -> list[StudyVideo]:
    """List the results of the videos that others have replaced, as "day.mp4 (earlier 1)" for "day.mp4"."""
    earlier = results.earlier_results(names)
    by_place = {os.path.realpath(video): name for video, name in names.items()} if earlier else {}
    records = study.records_of_absent([one.video for one in earlier]) if study else {}
    videos = []
    for result in earlier:
        record = records.get(result.video)
        if were_removed(record, result):
            continue
        name = _earlier_name(result, by_place.get(result.video.place))
        video = StudyVideo(
            name, result.path, result.path, _is_whole(result, record), "", record, is_earlier=True
        )
        if is_behind(record, edits_hash(record), result, ()):
            video = video._replace(result=None, failure=NEEDS_VIDEO)
        videos.append(video.in_project(study.setups) if study else video)
    return sorted(videos, key=lambda video: path_order(video.name))


def _earlier_name(result: Result, successor: str | None) -> str:
    """A result that has yet to make way gets the number that it will have then."""
    if successor is None:
        return result.path.name
    number = result.earlier_number
    number = number or earlier_number(files_named(result.out, result.name).earlier_name(), successor)
    return f"{successor} (earlier {number})"


def _name_of(video: Path, source: Path, study: SavedStudy | None) -> str:
    return study.name_of(video) if study else name_in(source, video).as_posix()


def _is_whole(result: Result, record: VideoRecord | None) -> bool:
    detected = record.detected if record else 0
    return detected == 1 or (result.is_finished and (result.is_detected or not detected))


def results_in(folder: Path) -> Path:
    """Find the folder of a study's results. Any other folder is taken to hold results itself."""
    project = project_file(folder)
    out = results_folder(project)
    return out if out.is_dir() or project.is_file() else folder


def is_filmed(video: Path, results: ResultFolder) -> bool:
    """Tell a recording from a copy into which DeepLabCut has drawn, unless somebody has tracked that."""
    return not DRAWN.fullmatch(video.stem) or results.of(video) is not None


def tracked_videos(videos: Mapping[Path, VideoRecord | None], results: ResultFolder) -> set[Path]:
    """Select the videos that have a result of ReTracker. Each comes with what the project says of it."""
    own = {video: results.of(video) for video in videos}
    return {video for video, result in own.items() if result and not were_removed(videos[video], result)}


def _loose_results(
    folder: Path, videos: list[StudyVideo], results: ResultFolder, *, has_videos: bool
) -> list[StudyVideo]:
    others = OtherResults(results, [video.path for video in videos])
    loose = []
    for name, file in others.below(folder).items():
        failure = others.why_not_in_study(file) if has_videos else others.why_no_animal(file)
        loose.append(StudyVideo(name, file, None if failure else file, not failure, failure))
    return loose


def _among_all(videos: list[StudyVideo], names: dict[Path, str], tracked: set[Path]) -> list[StudyVideo]:
    """Add a folder's other videos to those that its results are of, but for those of results with a row."""
    by_place = {video.path.resolve(): video for video in videos}
    listed = []
    for path, name in names.items():
        if video := by_place.pop(path.resolve(), None):
            listed.append(video._replace(name=name))
        elif path not in tracked:
            listed.append(StudyVideo.without_result(name, path))
    return [*listed, *by_place.values()]


def _reviewed(names: dict[Path, str], results: ResultStates, study: SavedStudy | None) -> list[StudyVideo]:
    failures = {}
    for video in names:
        result = results.of(video)
        if study and result and not result.is_recorded and restore_record(study.record(video), result):
            results.forget(result.name)
        try:
            if study and study.is_behind(video, results.of(video)):
                name = result_name(video, results, names)
                study.update(video, name)
                results.forget(name)
        except ValueError as error:
            failures[video] = str(error).removeprefix(f"{video.name}: ")
    results.scan()
    records = study.records(names) if study else {}
    videos = []
    for video, name in names.items():
        record = records.get(video)
        done = study.work_done(video, record) if study else UNUSED
        listed = StudyVideo.of(name, video, record, done, results, failures.get(video, ""))
        videos.append(listed.in_project(study.setups) if study else listed)
    return videos


def _named_by_results(results: ResultFolder, study: SavedStudy | None) -> dict[Path, str]:
    """Name the videos that the results are of. A file that was put there by hand keeps its own name."""
    sources = [source for source, result in results.by_video.items() if study or result.is_recorded]
    videos = [Path(os.path.normpath(results.folder.resolve() / source)) for source in sources]
    videos.sort(key=path_order)
    depth = len(os.path.commonprefix([video.parent.parts for video in videos]))
    return {video: "/".join(video.parts[depth:]) for video in videos}
