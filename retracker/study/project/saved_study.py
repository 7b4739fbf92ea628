"""A study as the browser app has saved it, for the commands. They write its results, never its project."""

import glob
import os
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import NamedTuple

from retracker.detection.detector import Detector
from retracker.media.extracted_frames import VIDEOS
from retracker.media.folders import natural_order
from retracker.media.labels.formats.deeplabcut import CONFIG
from retracker.media.labels.formats.project import PROJECT, SUFFIX, project_file
from retracker.study.project.descriptions import UNREADABLE, About, edits_hash
from retracker.study.project.points import UserError
from retracker.study.project.project_file import Project
from retracker.study.project.session import Session
from retracker.study.project.store import SHARED, Store
from retracker.study.review.adopting import adopt, present_names
from retracker.study.review.reviewed import ResultWriter, is_behind, were_removed
from retracker.study.videos.clips import ListedVideo
from retracker.study.videos.importing import contents_of
from retracker.study.videos.listing import KeyframeRows, summary_of
from retracker.study.videos.output_names import folded, output_names, owner_of
from retracker.study.videos.result_folder import Result, ResultFolder, Stamp, files_named, stamp_of

TRACKS = "tracks"


class StudyVideo(NamedTuple):
    """A video of a study, with its reviewed result."""

    name: str  # its path within the study
    path: Path
    result: Path | None  # None also if the file could not be given the latest edits
    is_finished: bool
    failure: str  # why it has no result, if that is known
    about: About  # what the project says of it; empty if nobody has worked on it

    @staticmethod
    def of(name: str, path: Path, about: About | None, results: ResultFolder, failure: str) -> "StudyVideo":
        result = results.of(path)
        if failure or result is None or were_removed(about, result):
            cause = failure or results.failure_of(path)
            return StudyVideo(name, path, None, is_finished=False, failure=cause, about=about or {})
        detected = (about or {}).get("detected", 0)
        is_finished = result.contents.is_finished if result.contents.run else not detected
        return StudyVideo(name, path, result.path, is_finished or detected == 1, "", about or {})


def study_videos(folder: Path) -> list[StudyVideo]:
    """List the videos of a study or of a folder of results, after writing the results that lack edits.

    Raises ValueError if the project is damaged.
    """
    folder = folder.resolve()
    out = results_folder(project_file(folder))
    if not (out.is_dir() or project_file(folder).is_file()):
        out = folder
    study = study_at(out)
    results = ResultFolder(out)
    results.scan()
    names = _video_names(study.source if study else folder, study, results)

    failures = {}
    for video in names:
        try:
            if study and study.is_behind(video, results.of(video)):
                name = result_name(video, results, names)
                study.update(video, name)
                results.forget(name)
        except ValueError as error:
            failures[video] = str(error).removeprefix(f"{video.name}: ")
    results.scan()
    about = _descriptions(study, names) if study else {}
    return [
        StudyVideo.of(name, video, about.get(video), results, failures.get(video, ""))
        for video, name in names.items()
    ]


def update_result(path: Path) -> None:
    """Give a study's result any edits that it lacks, and leave other files. Raises ValueError on failure."""
    name = path.name.removesuffix("_tracks.npz")
    if name != path.name and (study := study_at(path.parent)) and (video := owner_of(path.parent, name)):
        if "npz" in files_named(path.parent, name).written:
            study.update(Path(video), name)


def study_at(out: Path) -> "SavedStudy | None":
    """Find the study whose results are in this folder. Raises ValueError if its project is damaged."""
    out = Path(os.path.abspath(out))
    project = out.parent / (PROJECT if out.name == TRACKS else out.name.removesuffix(f"_{TRACKS}") + SUFFIX)
    if results_folder(project) != out or not project.is_file():
        return None
    return _read(project, (stamp_of(project), project.stat().st_ino))


def results_folder(project: Path) -> Path:
    """Where the tracks and the detector of a project file are kept."""
    return project.absolute().with_name(TRACKS if project.name == PROJECT else f"{project.stem}_{TRACKS}")


def copies_of(project: Path) -> list[Path]:
    """List the dated copies that the app has kept of a project file, the latest first."""
    pattern = f"{glob.escape(project.stem)}-{'[0-9]' * 8}-{'[0-9]' * 6}{project.suffix}"
    return sorted(project.parent.glob(pattern), reverse=True)


def name_in(source: Path, video: Path) -> Path:
    """Give a video's path within a study, or only its name if it lies elsewhere."""
    root = source / VIDEOS if (source / CONFIG).is_file() else source
    return video.relative_to(root if video.is_relative_to(root) else video.parent)


def result_name(video: Path, results: ResultFolder, videos: Iterable[Path]) -> str:
    """Find the name that a video's result has, or that the batch would give it among these videos."""
    if result := results.of(video):
        return result.name
    namesakes = [one for one in videos if one != video and folded(one.stem) == folded(video.stem)]
    return output_names(list(map(str, [video, *namesakes])), results.folder)[0]


def not_updated(error: Exception) -> str:
    return f"its result file lacks the latest edits ({getattr(error, 'strerror', None) or error})"


class SavedStudy:
    """The project file of a study. A video is opened only if its result has to be written."""

    def __init__(self, path: Path, project: Project) -> None:
        self.project = path
        self._home = path.parent.resolve()
        self.source = self._home / Path(project.study["source"]).name
        self._writer = ResultWriter(results_folder(path), project.scheme, project.renamed)
        self._store = Store(self._home, self._writer.out)
        self.described = {
            Path(os.path.normpath(self._home / one.about["film"]["path"])): one for one in project.videos()
        }
        self._by_place = {place.resolve(): one for place, one in self.described.items()}
        self._by_size: dict[int, list[Path]] = {}
        for place, one in self._by_place.items():
            self._by_size.setdefault(one.num_bytes, []).append(place)

    def about(self, video: Path) -> About | None:
        """Find a video's description: by its path, or by its contents if it has moved."""
        found = self._by_place.get(video.resolve())
        if video.is_file() and not (found and found.is_of(video)):
            alike = ((place, self._by_place[place]) for place in self._by_size.get(video.stat().st_size, ()))
            found = next((one for place, one in alike if one.is_of(video) and not one.is_of(place)), None)
        return {key: value for key, value in found.about.items() if key not in SHARED} if found else None

    def is_behind(self, video: Path, result: Result | None) -> bool:
        about = self.about(video)
        return is_behind(about, edits_hash(about), result, self._writer.former)

    def keyframes(self, video: Path, detector: Detector) -> KeyframeRows:
        """List the labels through which the app would track a video."""
        if not video.is_file():
            return ()
        scheme = self._writer.scheme
        names, _ = present_names(detector.names, detector.points, scheme, self._writer.renamed)
        return summary_of(self._session(video), scheme, tuple(names)).keyframes

    def update(self, video: Path, name: str) -> str:
        """Write a video's result if it lacks edits, and return a remark. Raises ValueError if that fails."""
        writer = self._writer
        result = Result.among(files_named(writer.out, name))
        if not self.is_behind(video, result):
            return ""
        if not video.exists():
            raise ValueError(f"{video.name}: its result file lacks the latest edits, which need the video")
        try:
            session = self._session(video)
            had_exchanges = bool(session.work.exchanges)
            if result is not None:
                adopt(session, result, writer.scheme, writer.renamed)
            writer.write(session, name, with_doubts=True)
        except (OSError, UserError) as error:
            raise ValueError(f"{video.name}: {not_updated(error)}") from error
        if result is not None and result.review is None and session.result != result.identity:
            return f"keeps its reviewed tracks; those of this run are in {result.unreviewed}"
        if had_exchanges and not session.work.exchanges:
            return "its exchanges of animals belonged to the earlier tracks; review its touches again"
        return ""

    def _session(self, video: Path) -> Session:
        session = Session(ListedVideo(video, video.name, video.stat().st_size), self._writer.out)
        session.stored = self.about(video)
        session.on_load = self._store.load
        return session


@lru_cache(maxsize=1)  # a batch asks for each video, and the app may save meanwhile
def _read(path: Path, _version: tuple[Stamp, int]) -> SavedStudy | None:
    project = Project(path, str(path))
    try:
        return SavedStudy(path, project) if project.study else None
    except UNREADABLE as error:
        raise ValueError(f"{path}: is damaged") from error


def _descriptions(study: SavedStudy, videos: Iterable[Path]) -> dict[Path, About | None]:
    """Describe videos as the app's next start will: one that was closed or missing is in a copy."""
    about = {video: study.about(video) for video in videos}
    for path in copies_of(study.project):
        if lacking := [video for video in about if about[video] is None]:
            with suppress(*UNREADABLE):  # a damaged copy does not cost the table
                copy = SavedStudy(path, Project(path, str(path)))
                about |= {video: copy.about(video) for video in lacking}
    return about


def _video_names(source: Path, study: SavedStudy | None, results: ResultFolder) -> dict[Path, str]:
    """Name the videos that the app would open. Where there are none, those of the results count."""
    videos = contents_of(source).videos if source.exists() and source != results.folder else []
    places = {video.resolve() for video in videos}
    if study is not None:
        videos += [one for one in study.described if one.is_file() and one.resolve() not in places]
    if videos:
        return {video: name_in(source, video).as_posix() for video in videos}
    videos = [Path(os.path.normpath(results.folder.resolve() / stored)) for stored in results.by_video]
    videos.sort(key=lambda video: [natural_order(Path(part)) for part in video.parts])
    depth = len(os.path.commonprefix([video.parent.parts for video in videos]))
    return {video: "/".join(video.parts[depth:]) for video in videos}
