"""All that the app has open: the videos, and the scheme and the detector that they share."""

import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from itertools import chain
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Lock
from typing import Any
from weakref import WeakKeyDictionary

from retracker import host
from retracker.demo.learner import Learner
from retracker.demo.merging import decide, dispute_json
from retracker.demo.publishing import Publisher
from retracker.demo.sessions import Sessions
from retracker.demo.suggestions import shares_of, varied_frames
from retracker.demo.uploads import upload_stem, with_suffix
from retracker.detection.detector import Detector
from retracker.detection.proposals import propose_among
from retracker.media.files import replacing
from retracker.media.folders import videos_in
from retracker.media.labels.formats.project import UPLOADS
from retracker.media.labels.individuals import NO_ANIMAL, point_name
from retracker.media.labels.records import Edges, listed
from retracker.study.batch.states import ResultStates, State
from retracker.study.errors import MissingVideo, UserError, naming
from retracker.study.project.adopting import adopt
from retracker.study.project.clips import ListedVideo, SessionClip, open_clip
from retracker.study.project.imported import Cell
from retracker.study.project.labelling import points_of
from retracker.study.project.listing import WorkDone, work_done
from retracker.study.project.opened_tracks import detected_result
from retracker.study.project.pairing import is_replaced, paired
from retracker.study.project.project_file import DETECTOR, Project, write_project
from retracker.study.project.reviewed import Doubts, ResultWriter, doubts_of
from retracker.study.project.saved_study import TRACKS, name_at, study_at
from retracker.study.project.scheme import Role, Scheme
from retracker.study.project.session import Session
from retracker.study.project.store import Store, rename_points, without_tracks
from retracker.study.results.foreign_results import ForeignResults
from retracker.study.results.output_names import numbered
from retracker.study.table.other_results import OtherResults
from retracker.study.table.study_videos import StudyVideo, earlier_videos, is_filmed, tracked_videos
from retracker.visualize.tracks import animal_colours

MAX_SUGGESTED = 200  # frames at once
MAX_PROPOSING = 10  # videos whose tracks are searched for them: the most doubtful ones


class Workspace:
    """What a project file stores. Methods raise UserError for what cannot be done."""

    def __init__(
        self, folder: Path, device: str, home: Path | None = None, results: ResultStates | None = None
    ) -> None:
        """``folder`` is temporary, whereas ``home`` outlasts the app, unless it is that folder."""
        self.folder = folder
        self.home = home or folder
        self.results = results or ResultStates(folder / "tracks", "tiny", device)
        self.store = Store(self.home, self.results.folder)
        self.sessions = Sessions(folder, self._load)
        self.uploads: list[Path] = []  # that were moved home
        self.renamed: dict[Role, Role] = {}  # what has become of the points that earlier results name
        self.learner = Learner(device, folder / "learning")
        self.scheme = Scheme()
        self.publisher = Publisher(self.sessions, self.results, self._writer)
        self._suggesting = Lock()
        self._saving_detector = Lock()
        self._saved_detector: tuple[int, tuple[Role, ...]] = 0, ()  # its number, and its file's points
        self._work_done: WeakKeyDictionary[Session, tuple[object, WorkDone]] = WeakKeyDictionary()

    @property
    def detector(self) -> Detector:
        return self._with_scheme(self.learner.detector)

    @property
    def _outline(self) -> Detector:
        return self._with_scheme(self.learner.outline)

    def _with_scheme(self, detector: Detector) -> Detector:
        """Give a detector the scheme's skeleton and animals, which may have changed since learning."""
        parts = {part for _, part in detector.points}
        if parts.isdisjoint(part for _, part in self.scheme.points):
            return detector
        animals = self.scheme.animals
        if len(animals) >= max(2, detector.num_animals) and set(animals) != set(detector.individuals):
            detector = replace(detector.with_animals(len(animals)), individuals=animals)
            detector = replace(detector, names=tuple(point_name(*role) for role in detector.points))
        return replace(detector, edges=tuple(edge for edge in self.scheme.edges if parts.issuperset(edge)))

    def add_video(self, video: SessionClip | ListedVideo) -> str:
        with self.sessions.new_folder() as folder:
            return self.sessions.insert(Session(video, folder, self.sessions.setups))

    def kept(self, upload: SessionClip) -> SessionClip:
        """Move an uploaded video home, as its labels are of no use without it."""
        if self.home == self.folder:
            return upload
        stem = self.home / UPLOADS / upload_stem(upload.name)
        for name in chain([stem.name], numbered(stem.name)):
            path = stem.with_name(f"{name}{upload.path.suffix}")
            if not path.exists():
                break
        with suppress(OSError):  # saving says that the folder cannot be written
            with replacing(path) as partial:
                shutil.copyfile(upload.path, partial)
            upload.path.unlink()
            self.uploads.append(path)
            return replace(upload, path=path)
        return upload

    def close_video(self, key: str) -> None:
        session = self.sessions.by_key.get(key)
        self.sessions.close(key)
        if session is not None and session.video.path in self.uploads:
            host.remove(session.video.path)

    def save_detector(self) -> None:
        """Write the detector beside the results, if it has changed. Raises OSError if that fails.

        Runs are told apart by the file's bytes, so new names for its points leave it as it is.
        """
        with self._saving_detector:
            number, detector = self.learner.number, self._outline
            saved_number, saved_points = self._saved_detector
            is_same = number == saved_number and self._present(saved_points) == self._present(detector.points)
            if is_same and self.results.detector_file.exists():
                return
            content = self.learner.content if detector.names == self.learner.outline.names else None
            if content is None:
                with TemporaryDirectory(dir=self.folder) as folder:
                    self.detector.save(Path(folder, DETECTOR))
                    content = Path(folder, DETECTOR).read_bytes()
            self.results.set_detector(detector, content)
            self._saved_detector = number, detector.points

    def open_saved_detector(self, name: str) -> None:
        """Open the detector beside the results, with the names that its parts have got since."""
        file = self.results.detector_file
        self.learner.open(file, name, lazily=True)
        points = self.learner.outline.points
        self.results.set_detector(self.learner.outline, file.read_bytes())
        self._saved_detector = self.learner.number, points
        pairs = zip(points, self._present(points), strict=True)
        if parts := {former: part for (_, former), (_, part) in pairs if former != part}:
            self.learner.rename(parts)

    def _present(self, roles: Iterable[Role]) -> list[Role]:
        return [self.renamed.get(role, role) for role in roles]

    def refresh(self, sessions: Iterable[Session]) -> None:
        """Give those of some sessions that are loaded their latest results."""
        self.results.scan()
        for session in sessions:
            if (
                session.is_loaded
                and (result := self.results.of(session.video.path))
                and not is_replaced(session)
            ):
                adopt(session, result, self.scheme, self.renamed)

    def _load(self, session: Session) -> None:
        self.store.load(session)
        self.refresh([session])

    def work_done(self, session: Session) -> WorkDone:
        """Browsers ask often, and labels may be dense, so it is kept until something changes."""
        version = session.revision, session.stored is None, self.scheme, self.learner.number
        known = self._work_done.get(session)
        if known is None or known[0] != version:
            names = self._outline.names if self.learner.number and session.is_used else ()
            with session.lock:
                known = self._work_done[session] = version, work_done(session, self.scheme, names)
        return known[1]

    def state_of(self, session: Session, deadline: float | None = None) -> State:
        return self.results.state_of(session.video.path, self.work_done(session), deadline)

    def failure_of(self, session: Session) -> str:
        """Say why the batch could not track a video, without the paths of the server."""
        video = session.video
        cause = self.results.failure_of(video.path).replace(str(video.path), video.name)
        for folder in (self.home, self.folder):
            cause = cause.replace(str(folder), folder.name)
        return cause and f"Tracking failed: {cause.encode(errors='replace').decode()}"

    def doubts_of(self, session: Session) -> Doubts:
        """Tell how much of a video is left to review. Until it is opened, any questions count as one."""
        result = self.results.of(session.video.path)
        if session.is_loaded and not session.job.active:
            with suppress(UserError):
                return doubts_of(session)
        if result is None:
            return Doubts()
        if result.review is not None:
            return Doubts(result.review.doubtful, result.review.questions)
        may_touch = len({animal for animal, _ in result.roles} - {NO_ANIMAL}) > 1
        return Doubts(result.contents.doubtful, int(may_touch or result.contents.doubtful != 0))

    def study_videos(self) -> dict[str, StudyVideo]:
        """List the videos by their keys, once their result files have all edits.

        Those that others have replaced come last, under the names of their results.
        """
        sessions = self.sessions.by_key
        with naming(self.results.folder, self.results.folder.name):
            for session in filter(self.has_tracks, sessions.values()):
                self.store.save(session)
        self.publisher.write_all()
        self.results.scan()
        foreign = self._foreign_results()
        videos = {}
        for key, one in sessions.items():
            failure = self.publisher.failure_of(one)
            name, path = one.video.name, one.video.path
            video = StudyVideo.of(name, path, one.stored, self.work_done(one), self.results, failure)
            video = video._replace(is_finished=video.is_finished and not one.job.active)
            video = video._replace(failure=video.failure and (failure or self.failure_of(one)))
            if is_filmed(path, self.results):
                videos[key] = video.with_analysis(foreign.of(path)).in_project(self.sessions.setups)
        if self.results.replaced:
            names = {one.video.path: one.video.name for one in sessions.values()}
            for video in earlier_videos(names, self.results, study_at(self.results.folder)):
                videos[video.path.name] = video
        return videos

    def other_results(self) -> dict[str, str]:
        """Name the results that belong to none of the videos, and say why."""
        is_of_folder = self.results.folder == self.home / TRACKS  # else it lies beside a file of SLEAP
        others = OtherResults(self.results, [one.video.path for one in self.sessions])
        files = others.below(self.home if is_of_folder else self.results.folder)
        causes = {name: others.why_not_in_study(file) for name, file in files.items()}
        return causes | self._foreign_results().left_out(has_videos=True)

    def _foreign_results(self) -> ForeignResults:
        records = {one.video.path: one.stored for one in self.sessions}
        videos = [video for video in records if is_filmed(video, self.results)]
        return ForeignResults(self.home, videos, tracked_videos(records, self.results))

    def _writer(self) -> ResultWriter:
        return ResultWriter(self.results.folder, self.scheme, self.renamed, self.store)

    def labelled(self) -> Iterator[Session]:
        """Yield the sessions that have or had labels, without loading their videos or tracks."""
        return (without_tracks(one) for one in self.sessions if one.is_used)

    def has_tracks(self, session: Session) -> bool:
        return self.work_done(session).has_tracks or self.results.of(session.video.path) is not None

    def set_scheme(self, scheme: Scheme) -> None:
        if scheme.points != self.scheme.points:
            for session in self.sessions:
                session.check_idle()
            self._free_names(scheme)
            successors = self._rename(self.scheme, scheme)
            self.renamed |= successors | {role: role for role in scheme.points}
        self.scheme = scheme

    def _rename(self, before: Scheme, after: Scheme) -> dict[Role, Role]:
        if parts := before.renamed_parts(after):
            self.learner.rename(parts)
        for session in self.sessions:
            rename_points(session, before, after)
        successors = before.successors(after)
        self.renamed = {former: successors.get(role, role) for former, role in self.renamed.items()}
        return successors

    def _free_names(self, scheme: Scheme) -> None:
        """Let nothing else go by a name that a later scheme gives to a point."""
        self.results.scan()
        results = filter(None, (self.results.of(one.video.path) for one in self.sessions))
        tracked = {*self._present(role for result in results for role in result.roles)}
        tracked.update(self.learner.outline.points if self.learner.number else ())
        used, names = set(tracked), {name for role in (*tracked, *scheme.points) for name in role}
        for work in (one.work for one in self.labelled()):
            used |= {
                role for role, one in points_of(work, self.scheme).items() if one.anchors or one.occluded
            }
            names |= {name for one in work.points.values() for name in (one.individual or "", one.part)}

        holding, freed = self.scheme.making_way(scheme, used, names)
        successors = self.scheme.successors(scheme)
        successors |= {
            role: other for role, other in holding.successors(freed).items() if role in tracked - {other}
        }
        meant = self._present(scheme.points)  # by these names in the results
        if [successors.get(role, role) for role in meant] != list(scheme.points):
            self._store_tracks()
        if holding != freed:
            self._rename(holding, freed)

    def _store_tracks(self) -> None:
        """Store the tracks of every video, so that it no longer finds them by their names in its result."""
        for session in self.sessions:
            if self.results.of(session.video.path):
                with session.lock, suppress(UserError, OSError):  # the list, or saving, names the cause
                    session.load()
                    session.as_adopted = None  # its result can no longer stand for its tracks
                    session.touch(())
                    self.store.save(session)

    def include(self, roles: Iterable[Role], edges: Edges) -> None:
        """Take the scheme of a file or a detector if there is none, and otherwise add its skeleton."""
        with suppress(UserError):  # its points open all the same
            if self.scheme.points:
                self.scheme = self.scheme.updated({"edges": self.scheme.edges + edges})
            else:
                self.scheme = Scheme.of(roles, edges)

    def include_skeleton(self, session: Session, edges: Edges) -> None:
        """As ``include``, for points that came with a skeleton."""
        if edges:
            points = session.points.values()
            self.include([(one.individual or "", one.part) for one in points], edges)

    def open_detector(self, path: Path, name: str, *, lazily: bool = False) -> None:
        self.learner.open(path, name, lazily=lazily)
        detector = self.learner.outline
        has_labels = any(self.work_done(one).answers for one in self.sessions)
        if not has_labels and self.scheme.parts != detector.parts:
            self.scheme = Scheme()
        self.include(detector.points, detector.edges)

    def suggest(self, count: int) -> None:
        """Add frames to label: those that the detector doubts, or varied ones until it has been applied."""
        if not 1 <= count <= MAX_SUGGESTED:
            raise UserError(f"expected 1 to {MAX_SUGGESTED} frames, got {count}")
        with self._suggesting:
            self._suggest_varied(count - self._suggest_doubtful(count))

    def _suggest_doubtful(self, count: int) -> int:
        """Return how many frames were added."""

        def doubt(session: Session) -> float:
            result = self.results.of(session.video.path)
            return (
                self.work_done(session).detected if result is None else self.doubts_of(session).doubtful or 0
            )

        self.results.scan()
        results = {}
        for session in sorted(filter(self.has_tracks, self.sessions), key=doubt, reverse=True)[
            :MAX_PROPOSING
        ]:
            with suppress(UserError):  # the list names a video that cannot be read
                if session.is_detected:
                    results[session] = detected_result(session)
        labelled = [self._frames_of(session) for session in results]
        proposed = propose_among(list(results.values()), count, labelled) if results else []
        for session, frames in zip(results, proposed, strict=True):
            session.suggested |= set(frames)
        return sum(map(len, proposed))

    def _suggest_varied(self, count: int) -> None:
        """Only the chosen videos are opened. What one of them cannot give is asked of the others."""
        sessions = list(self.sessions)
        while count and sessions:
            num_taken = [len(self._frames_of(one)) for one in sessions]
            shares = shares_of(count, num_taken, [count] * len(sessions))
            for session, share in [pair for pair in zip(sessions, shares, strict=True) if pair[1]]:
                frames = []
                with suppress(UserError):
                    clip, work = session.load()
                    taken = {t for t in self._frames_of(session) if t in work.span}
                    frames = varied_frames(clip, work.span, share, taken)
                session.suggested |= set(frames)
                count -= len(frames)
                if len(frames) < share:
                    sessions.remove(session)

    def to_json(self) -> dict[str, Any]:
        """Describe the scheme, and the next label that another program disputes."""
        colours = animal_colours(self.scheme.animals)
        points = [
            {"name": name, "individual": individual, "part": part, "colour": colours.get(individual)}
            for (individual, part), name in self.scheme.points.items()
        ]
        dispute = dispute_json(self.sessions.by_key, self.scheme)
        return {"scheme": asdict(self.scheme) | {"points": points}, "dispute": dispute}

    def decide(self, key: str, cell: Cell, *, takes_theirs: bool, for_all: bool) -> None:
        """Answer for a disputed label of a video, or for those of all videos."""
        for session in self.sessions if for_all else [self.sessions[key]]:
            with session.lock:
                disputed = session.imported.disputed if session.imported else {}
                if cells := list(disputed) if for_all else [cell]:
                    decide(session, self.scheme, cells, takes_theirs=takes_theirs)

    def _frames_of(self, session: Session) -> frozenset[int]:
        return session.suggested.union(self.work_done(session).answers)

    def save(self, settings: Mapping[str, Any], limit: int, *, only_used: bool = False) -> tuple[Path, bool]:
        """As ``write_project``, with everything. Each video that is saved must be read once for its hash."""
        sessions = list(self.sessions)
        used = [one for one in sessions if one.is_used or self.has_tracks(one)]
        others = _loaded((used or sessions[:1]) if only_used else sessions)
        first = next(others, sessions[0])
        detector = (self.learner.name, self.detector) if self.learner.number else None
        return write_project(first, settings, limit, others, self.scheme, detector)

    def open_project(self, project: Project, nearby: Path | None = None) -> tuple[str, str]:
        """Open its videos, its scheme and its detector. Returns the first video, and a remark."""
        edited = {(Path(one.video.name).name, one.video.num_bytes) for one in self.sessions if one.edited}
        if len(project.videos()) == 1:  # its own error says more
            keys, missing = [self._open_video(project, *self._found([project], nearby))], list[str]()
        else:
            keys, missing = self.open_videos(project, nearby)
        if not keys:
            message = f"{project.name}: was saved without its videos. Open {listed(missing)}, too"
            raise MissingVideo(message)
        self.open_shared(project)
        opened = (self.sessions[key].video for key in keys)
        twice = [one.name for one in opened if (Path(one.name).name, one.num_bytes) in edited]
        remarks = {
            f"{project.name} is open without the labels of videos that were not found": missing,
            "Videos that you had worked on are listed twice; close one of each before you learn": twice,
        }
        return keys[0], "\n\n".join(f"{remark}: {listed(own)}" for remark, own in remarks.items() if own)

    def open_videos(self, project: Project, nearby: Path | None = None) -> tuple[list[str], list[str]]:
        """Open those that are in it, open, or in the folder ``nearby``. Return keys, and missing names."""
        videos = project.videos()
        self.sessions.check_room(len(videos))
        keys: list[str] = []
        missing = []
        for video, found in zip(videos, self._found(videos, nearby), strict=True):
            try:
                keys.append(self._open_video(video, found))
            except MissingVideo:
                missing.append(video.video_name)
        return keys, missing

    def _found(self, videos: Sequence[Project], folder: Path | None) -> list[str | Path | None]:
        """Find each saved video's own file: the key of an open one, or a path in the ``folder``."""
        sessions = self.sessions.by_key
        keys = sorted(sessions, key=lambda key: sessions[key].edited)
        names = {path: path.name for path in videos_in(folder)} if folder else {}
        names |= {folder / one.video.name: one.video.name for one in videos if folder}  # also in subfolders
        files = [path for path in names if path.is_file()]
        present = [sessions[key].video for key in keys]
        present += [ListedVideo(path, names[path], path.stat().st_size) for path in files]
        places: list[str | Path] = [*keys, *files]
        pairs = paired(videos, present, self.home)
        return [places[pairs[n]] if n in pairs else None for n in range(len(videos))]

    def open_shared(self, project: Project) -> None:
        """Take a project's scheme and detector."""
        if project.scheme.points:
            self.scheme = project.scheme
        with TemporaryDirectory(dir=self.folder) as folder:
            if project.detector_name and not project.study:
                self.learner.open(project.extract_detector(Path(folder)), project.detector_name)

    def _open_video(self, video: Project, found: str | Path | None) -> str:
        """A video that is open and untouched gets the work, rather than being listed twice."""
        if isinstance(found, str) and not self.sessions[found].edited:
            video.restore(self.sessions[found])
            return found
        with self.sessions.new_folder() as folder:
            if isinstance(found, Path):
                clip = open_clip(found.resolve(), name_at(video, found).as_posix())
            else:
                path = video.extract_video(folder, (one.video.path for one in self.sessions))
                clip = self.kept(open_clip(with_suffix(path, video.video_name), video.video_name))
            session = Session(clip, folder, self.sessions.setups)
            video.restore(session)
            return self.sessions.insert(session)


def _loaded(sessions: Iterable[Session]) -> Iterator[Session]:
    """Load sessions one by one. Of a video that cannot be read, only the labels are left."""
    for session in sessions:
        with suppress(UserError):
            session.load()
        if session.is_loaded or not session.fault:
            yield session
        elif session.stored and session.stored.points:
            yield without_tracks(session)
