"""All that the app has open: the videos, and the scheme and the detector that they share."""

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict, replace
from http import HTTPStatus
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import Lock
from typing import Any
from weakref import WeakKeyDictionary

from retracker.demo.files import with_suffix
from retracker.demo.labelling import follow_scheme, points_of
from retracker.demo.learner import Learner
from retracker.demo.points import UserError
from retracker.demo.project import Project, write_project
from retracker.demo.review import detected_result
from retracker.demo.scheme import Role, Scheme
from retracker.demo.session import Session, SessionClip, Sessions, open_clip
from retracker.demo.suggestions import shares_of, varied_frames
from retracker.detection.detector import Detector
from retracker.detection.proposals import propose_among
from retracker.media.labels.individuals import point_name
from retracker.media.labels.records import Edges, listed
from retracker.visualize.tracks import animal_colours

MAX_SUGGESTED = 200  # frames at once
MAX_LISTED = 500  # labelled frames of a video that the page is sent
ADVICE = "Label a few of its frames, and learn again."


class Workspace:
    """What a project file stores. Methods raise UserError for what cannot be done."""

    def __init__(self, folder: Path, device: str) -> None:
        self.folder = folder
        self.sessions = Sessions(folder)
        self.learner = Learner(device, folder / "learning")
        self.scheme = Scheme()
        self._suggesting = Lock()
        self._answers: WeakKeyDictionary[Session, tuple[object, Counter[int]]] = WeakKeyDictionary()

    @property
    def detector(self) -> Detector:
        """With the skeleton and the animals of the scheme, which may have changed since learning."""
        detector = self.learner.detector
        parts = {part for _, part in detector.points}
        if parts.isdisjoint(part for _, part in self.scheme.points):
            return detector
        animals = self.scheme.animals
        if len(animals) >= max(2, detector.num_animals) and set(animals) != set(detector.individuals):
            detector = replace(detector.with_animals(len(animals)), individuals=animals)
            detector = replace(detector, names=tuple(point_name(*role) for role in detector.points))
        return replace(detector, edges=tuple(edge for edge in self.scheme.edges if parts.issuperset(edge)))

    @property
    def version(self) -> object:
        """It is another after each change that a project would store."""
        videos = [(key, one.revision, one.suggested) for key, one in self.sessions.by_key.items()]
        return videos, self.scheme, self.learner.number

    def add_video(self, clip: SessionClip) -> str:
        with self.sessions.new_folder() as folder:
            return self.sessions.add(clip, folder)

    def set_scheme(self, scheme: Scheme) -> None:
        if scheme.points != self.scheme.points:
            sessions = self.sessions.by_key.values()
            for session in sessions:
                session.check_idle()
            if parts := self.scheme.renamed_parts(scheme):
                self.learner.rename(parts)
            for session in sessions:
                follow_scheme(session, self.scheme, scheme)
        self.scheme = scheme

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

    def open_detector(self, path: Path, name: str) -> None:
        self.learner.open(path, name)
        detector = self.learner.detector
        has_labels = any(map(self._num_answers, self.sessions.by_key.values()))
        if not has_labels and self.scheme.parts != detector.parts:
            self.scheme = Scheme()
        self.include(detector.points, detector.edges)

    def suggest(self, count: int) -> None:
        """Add frames to label: those that the detector doubts, or varied ones until it has been applied."""
        if not 1 <= count <= MAX_SUGGESTED:
            raise UserError(f"expected 1 to {MAX_SUGGESTED} frames, got {count}")
        with self._suggesting:
            sessions = list(self.sessions.by_key.values())
            if detected := [one for one in sessions if one.is_detected]:
                results = list(map(detected_result, detected))
                for session, result in zip(detected, results, strict=True):
                    span = session.work.span
                    rows = [t - span.start for t in self._frames_of(session) if t in span]
                    result.confidence[rows] = 0  # as frames without an animal, these are not proposed
                for session, frames in zip(detected, propose_among(results, count), strict=True):
                    session.suggested |= set(frames)
                    count -= len(frames)

            taken = [{t for t in self._frames_of(one) if t in one.work.span} for one in sessions]
            num_free = [len(one.work.span) - len(own) for one, own in zip(sessions, taken, strict=True)]
            shares = shares_of(count, list(map(len, taken)), num_free)
            for session, share, own in zip(sessions, shares, taken, strict=True):
                if share:
                    session.suggested |= set(varied_frames(session.clip, session.work.span, share, own))

    def to_json(self) -> dict[str, Any]:
        """The scheme, and how far each video is."""
        colours = animal_colours(self.scheme.animals)
        points = [
            {"name": name, "individual": individual, "part": part, "colour": colours.get(individual)}
            for (individual, part), name in self.scheme.points.items()
        ]
        videos = [{"session": key} | self._video_json(one) for key, one in self.sessions.by_key.items()]
        return {"scheme": asdict(self.scheme) | {"points": points}, "videos": videos}

    def _video_json(self, session: Session) -> dict[str, Any]:
        answers, detection = self._num_answers(session), session.work.detection
        frames = sorted(session.suggested.union(sorted(answers)[:MAX_LISTED]))
        condition, error = session.job.outcome
        return {
            "name": session.clip.name,
            "frames": [{"t": t, "answers": answers[t], "suggested": t in session.suggested} for t in frames],
            "num_labelled": len(answers),
            "has_points": bool(session.points),
            "is_detected": session.is_detected,
            "condition": condition,
            "share": session.job.share,
            "warning": error
            or (f"{detection.unfamiliar} {ADVICE}" if detection and detection.unfamiliar else ""),
        }

    def _frames_of(self, session: Session) -> frozenset[int]:
        return session.suggested.union(self._num_answers(session))

    def _num_answers(self, session: Session) -> Counter[int]:
        """For how many points each frame has a label. Pages ask often, and labels may be dense."""
        with session.lock:
            version = session.revision, self.scheme
            counted, answers = self._answers.get(session, (None, Counter[int]()))
            if counted != version:
                points = points_of(session.work, self.scheme) if self.scheme.points else session.points
                answers = Counter(int(label.frame) for point in points.values() for label in point.answers)
                self._answers[session] = version, answers
        return answers

    def save(self, settings: Mapping[str, Any], limit: int, *, only_used: bool = False) -> tuple[Path, bool]:
        """As ``write_project``, with everything. Each video that is saved must be read once for its hash."""
        sessions = list(self.sessions.by_key.values())
        first, *others = [one for one in sessions if one.is_used or not only_used] or sessions[:1]
        detector = (self.learner.name, self.detector) if self.learner.number else None
        return write_project(first, settings, limit, others, self.scheme, detector)

    def open_project(self, project: Project, nearby: Sequence[Path] = ()) -> tuple[str, str]:
        """Open its videos, its scheme and its detector. Returns the first video, and a remark."""
        if len(project.videos()) == 1:  # its own error says more
            keys, missing = [self._open_video(project, nearby, ())], list[str]()
        else:
            keys, missing = self.open_videos(project, nearby)
        if not keys:
            message = f"{project.name}: was saved without its videos. Open {listed(missing)}, too"
            raise UserError(message, HTTPStatus.FAILED_DEPENDENCY)
        self.open_shared(project)
        remark = f"{project.name} is open without the labels of videos that were not found: {listed(missing)}"
        return keys[0], remark if missing else ""

    def open_videos(self, project: Project, nearby: Sequence[Path] = ()) -> tuple[list[str], list[str]]:
        """Open those that are in it, open, or ``nearby``. Returns their keys, and the names of the others."""
        videos = project.videos()
        self.sessions.check_room(len(videos))
        keys: list[str] = []
        missing = []
        for video in videos:
            try:
                keys.append(self._open_video(video, nearby, keys))
            except UserError as error:
                if error.status != HTTPStatus.FAILED_DEPENDENCY:
                    raise
                missing.append(video.video_name)
        return keys, missing

    def keys_of(self, video: Project) -> list[str]:
        """Those of the open videos that are a project's file; a namesake comes before other copies."""
        names = {
            key: one.clip.name for key, one in self.sessions.by_key.items() if video.is_of(one.clip.path)
        }
        return sorted(names, key=lambda key: names[key] != video.video_name)

    def open_shared(self, project: Project) -> None:
        """Take a project's scheme and detector."""
        if project.scheme.points:
            self.scheme = project.scheme
        with TemporaryDirectory(dir=self.folder) as folder:
            if project.detector_name:
                self.learner.open(project.extract_detector(Path(folder)), project.detector_name)

    def _open_video(self, video: Project, nearby: Sequence[Path], used: Sequence[str]) -> str:
        """A video that is open and untouched gets the work, rather than being listed twice."""
        for key in self.keys_of(video):
            if key not in used and not self.sessions[key].edited:
                video.restore(self.sessions[key])
                return key
        with self.sessions.new_folder() as folder:
            namesakes_first = sorted(nearby, key=lambda path: path.name != video.video_name)
            if path := next(filter(video.is_of, namesakes_first), None):
                clip = open_clip(path.resolve(), path.name)
            else:
                path = with_suffix(video.extract_video(folder, self.sessions.videos), video.video_name)
                clip = open_clip(path, video.video_name)
            session = Session(clip, folder)
            video.restore(session)
            return self.sessions.insert(session)
