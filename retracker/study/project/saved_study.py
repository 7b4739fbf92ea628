"""A study as the browser app has saved it, for the commands. They write its results, never its project."""

import glob
import os
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import lru_cache
from itertools import chain
from pathlib import Path

from retracker.detection.detector import Detector
from retracker.media.extracted_frames import VIDEOS
from retracker.media.files import folded
from retracker.media.labels.formats.deeplabcut import CONFIG
from retracker.media.labels.formats.project import PROJECT, SUFFIX
from retracker.study.errors import UserError
from retracker.study.project.adopting import adopt, present_names
from retracker.study.project.clips import ListedVideo
from retracker.study.project.listing import UNUSED, KeyframeRows, WorkDone, work_done
from retracker.study.project.pairing import paired
from retracker.study.project.project_file import Project
from retracker.study.project.records import VideoRecord, edits_hash
from retracker.study.project.reviewed import ResultWriter, is_behind
from retracker.study.project.session import Session
from retracker.study.project.sources import contents_of
from retracker.study.project.store import Store
from retracker.study.project.stored_work import UNREADABLE
from retracker.study.results.contents import KnownVideo
from retracker.study.results.following import ENDING, moved_results
from retracker.study.results.output_names import folder_in_tree, located, output_names, owner_of
from retracker.study.results.result_files import files_named
from retracker.study.results.result_folder import Result, ResultFolder, Stamp, stamp_of

TRACKS = "tracks"
NEEDS_VIDEO = "its result file lacks the latest edits, which need the video"


def update_result(path: Path) -> None:
    """Give a study's result any edits that it lacks, and leave other files. Raises ValueError on failure."""
    out, folder = located(path)
    if not path.name.endswith(ENDING) or (study := study_at(out)) is None:
        return
    name = folder + path.name.removesuffix(ENDING)
    video = moved_results(out, study.videos()).get(name) or owner_of(out, name)
    if video and "npz" in files_named(out, name).written:
        study.update(Path(video), name)


def study_at(out: Path) -> SavedStudy | None:
    """Find the study whose results are in this folder. Raises ValueError if its project is damaged."""
    out = Path(os.path.abspath(out))
    project = out.parent / (PROJECT if out.name == TRACKS else out.name.removesuffix(f"_{TRACKS}") + SUFFIX)
    if results_folder(project) != out or not project.is_file():
        return None
    return _read(project, (stamp_of(project), project.stat().st_ino))


def study_root(out: Path) -> Path | None:
    """Find the folder whose tree a study's results mirror; None if its videos are those of a project file."""
    home = Path(os.path.abspath(out)).parent
    return _videos_folder(home) if out.name == TRACKS else None


def _videos_folder(source: Path) -> Path:
    return source / VIDEOS if (source / CONFIG).is_file() else source


def results_folder(project: Path) -> Path:
    """Where the tracks and the detector of a project file are kept."""
    return project.absolute().with_name(TRACKS if project.name == PROJECT else f"{project.stem}_{TRACKS}")


def copies_of(project: Path) -> list[Path]:
    """List the dated copies that the app has kept of a project file, the latest first."""
    pattern = f"{glob.escape(project.stem)}-{'[0-9]' * 8}-{'[0-9]' * 6}{project.suffix}"
    return sorted(project.parent.glob(pattern), reverse=True)


def name_in(source: Path, video: Path) -> Path:
    """Give a video's path within a study, or only its name if it lies elsewhere."""
    root = _videos_folder(source)
    return video.relative_to(root if video.is_relative_to(root) else video.parent)


def name_at(saved: Project, video: Path) -> Path:
    """Name a video outside a study. It keeps the folders in its saved name, which tell namesakes apart."""
    name = Path(saved.video.name)
    return name if not name.anchor and video.parts[-len(name.parts) :] == name.parts else Path(video.name)


def result_name(video: Path, results: ResultFolder, videos: Iterable[Path]) -> str:
    """Find the name that a video's result has, or that the batch would give it among these videos."""
    if result := results.of(video):
        return result.name
    namesakes = [one for one in videos if one != video and folded(one.stem) == folded(video.stem)]
    owners = {one.name: one.path for one in results.replaced} | results.moved  # no video has such a path
    rivals = list(map(str, [video, *namesakes]))
    root = study_root(results.folder)
    return output_names(rivals, results.folder, owners, [folder_in_tree(one, root) for one in rivals])[0]


def not_updated(error: Exception) -> str:
    return f"its result file lacks the latest edits ({getattr(error, 'strerror', None) or error})"


class SavedStudy:
    """The project file of a study. A video is opened only if its result has to be written."""

    def __init__(self, path: Path, project: Project, out: Path) -> None:
        self.project = path
        self._home = path.parent.resolve()
        self.source = self._home / Path(project.study["source"]).name
        self.setups = dict(project.setups)
        self.has_detector = bool(project.detector_name)
        self._writer = ResultWriter(out, project.scheme, project.renamed)
        self._store = Store(self._home, self._writer.out)
        self._described = {
            Path(os.path.normpath(self._home / one.video.path)): one for one in project.videos()
        }
        self._by_place = {place.resolve(): one for place, one in self._described.items()}
        self._sizes = {one.video.bytes for one in self._described.values()}
        self._paired: dict[tuple[Path, Stamp], Project | None] = {}  # by the videos as they were then

    def videos(self) -> list[Path]:
        """List the videos that the app would open."""
        videos = contents_of(self.source).videos if self.source.exists() else []
        places = {video.resolve() for video in videos}
        return videos + [one for one in self._described if one.is_file() and one.resolve() not in places]

    def name_of(self, video: Path) -> str:
        """Name a video as the app lists it."""
        saved = self._described.get(video)
        is_outside = saved is not None and not video.is_relative_to(self._home)
        return (name_at(saved, video) if saved and is_outside else name_in(self.source, video)).as_posix()

    def record(self, video: Path) -> VideoRecord | None:
        """Find a video's record: by its path, or by its contents if it has moved."""
        found = self._by_place.get(video.resolve())
        if video.is_file() and not (found and found.is_of(video)):
            found = self._moved_to(video)
        return found.record if found else None

    def _moved_to(self, video: Path) -> Project | None:
        if video.stat().st_size not in self._sizes:
            return None
        if (key := (video.resolve(), stamp_of(video))) not in self._paired:
            self._paired |= self._pair(video)
        return self._paired[key]

    def _pair(self, video: Path) -> dict[tuple[Path, Stamp], Project | None]:
        """Give the records to the study's videos and to this one, as the app's next start will."""
        paths = {one.resolve(): one for one in [*self.videos(), video]}.values()
        videos = [ListedVideo(one, self.name_of(one), one.stat().st_size) for one in paths]
        results = ResultFolder(self._writer.out)
        results.find_videos(paths)
        saved = list(self._described.values())
        found = {index: saved[n] for n, index in paired(saved, videos, self._home, results.of).items()}
        return {(one.resolve(), stamp_of(one)): found.get(index) for index, one in enumerate(paths)}

    def records(self, videos: Iterable[Path]) -> dict[Path, VideoRecord | None]:
        """Describe videos as the app's next start will: one that was closed or missing is in a copy."""
        return self._with_copies(SavedStudy.record, videos)

    def records_of_absent(self, videos: Iterable[KnownVideo]) -> dict[KnownVideo, VideoRecord | None]:
        """Find the latest records of videos that are not there, by their contents."""
        return self._with_copies(SavedStudy._record_of_absent, videos)

    def _record_of_absent(self, video: KnownVideo) -> VideoRecord | None:
        candidates = filter(None, chain([self._by_place.get(Path(video.place))], self._described.values()))
        contents = video.num_bytes, video.sample
        return next(
            (one.record for one in candidates if (one.video.bytes, one.video.sample) == contents), None
        )

    def _with_copies[Key](
        self, find: Callable[[SavedStudy, Key], VideoRecord | None], videos: Iterable[Key]
    ) -> dict[Key, VideoRecord | None]:
        records = {video: find(self, video) for video in videos}
        for path in copies_of(self.project):
            if lacking := [video for video in records if records[video] is None]:
                with suppress(*UNREADABLE):  # a damaged copy does not cost the table
                    copy = SavedStudy(path, Project(path, str(path)), self._writer.out)
                    records |= {video: find(copy, video) for video in lacking}
                    self.setups = copy.setups | self.setups
        return records

    def work_done(self, video: Path, record: VideoRecord | None) -> WorkDone:
        """Tell what people have done to a video, as far as that can be read."""
        with suppress(UserError):
            return work_done(self._session(video, record), self._writer.scheme, ()) if record else UNUSED
        return UNUSED

    def is_behind(self, video: Path, result: Result | None) -> bool:
        record = self.record(video)
        if record and record.has_tracks and result and result.is_unjudged and video.exists():
            return True
        return is_behind(record, edits_hash(record), result, self._writer.former)

    def keyframes(self, video: Path, detector: Detector) -> KeyframeRows:
        """List the labels through which the app would track a video."""
        if not video.is_file():
            return ()
        scheme = self._writer.scheme
        names, _ = present_names(detector.names, detector.points, scheme, self._writer.renamed)
        return work_done(self._session(video, self.record(video)), scheme, tuple(names)).keyframes

    def update(self, video: Path, name: str) -> str:
        """Write a video's result if it lacks edits, and return a remark. Raises ValueError if that fails."""
        writer = self._writer
        result = Result.among(files_named(writer.out, name, str(video)))
        if not self.is_behind(video, result):
            return ""
        if not video.exists():
            raise ValueError(f"{video.name}: {NEEDS_VIDEO}")
        try:
            session = self._session(video, self.record(video))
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

    def _session(self, video: Path, record: VideoRecord | None) -> Session:
        num_bytes = record.video.bytes if record else video.stat().st_size
        session = Session(ListedVideo(video, video.name, num_bytes), self._writer.out, dict(self.setups))
        session.stored = record
        session.on_load = self._store.load
        return session


@lru_cache(maxsize=1)  # a batch asks for each video, and the app may save meanwhile
def _read(path: Path, _version: tuple[Stamp, int]) -> SavedStudy | None:
    project = Project(path, str(path))
    try:
        return SavedStudy(path, project, results_folder(path)) if project.study else None
    except UNREADABLE as error:
        raise ValueError(f"{path}: is damaged") from error
