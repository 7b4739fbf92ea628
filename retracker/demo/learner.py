"""The server's detector: it is opened from a file, or learnt from sessions' points in a thread."""

import importlib
import os
import shutil
import traceback
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace
from math import isnan
from pathlib import Path
from tempfile import TemporaryDirectory
from threading import RLock
from typing import Any
from unicodedata import normalize

from retracker.demo.uploads import file_stem
from retracker.detection.detector import Detector, read_detector, read_outline
from retracker.detection.overview import Overview
from retracker.media.labels.records import Label, StoredVideo
from retracker.study.errors import Conflict, UserError, naming
from retracker.study.project.labelling import points_of
from retracker.study.project.points import point_names
from retracker.study.project.scheme import Role, Scheme
from retracker.study.project.session import Session

SUFFIX = ".safetensors"


class Learner:
    """Holds the one detector that all videos share, and learns one at a time."""

    def __init__(self, device: str, folder: Path) -> None:
        self._device, self._folder = device, folder
        self._lock = RLock()
        self._executor = ThreadPoolExecutor(max_workers=1, thread_name_prefix="learning")
        self._run: Future[None] | None = None
        self._stopped = False
        self._share = 0.0  # of the run that is done
        self._remarks: list[str] = []
        self.overview: Overview | None = None  # of the labels of the latest run
        self._detector: Detector | None = None
        self._unread: bytes | None = None  # its file, until its nets are needed
        self.number = 0  # counts detectors, so that pages notice another
        self.name = ""  # of its file
        self.content: bytes | None = None  # of that file, while the detector is as it was opened
        self.picture: Path | None = None  # of its report
        self._images: Sequence[Label] = ()
        self._num_images = 0

    @property
    def outline(self) -> Detector:
        """The detector for its names and its skeleton: it may lack its nets."""
        if self._detector is None:
            raise Conflict("there is no detector yet: learn one, or open its file")
        return self._detector

    @property
    def detector(self) -> Detector:
        with self._lock:
            if self._unread is not None:
                with TemporaryDirectory() as folder, naming(path := Path(folder, "detector"), self.name):
                    path.write_bytes(self._unread)
                    self._detector = _with_nets(self.outline, read_detector(path))
                self._unread = None
            return self.outline

    def open(self, path: Path, name: str, *, lazily: bool = False) -> None:
        """Take the detector of a file. Raises UserError if it holds none, or one is being learnt.

        If it is opened ``lazily``, its nets are built and checked when they are first needed.
        """
        with naming(path, name):
            detector = read_outline(path) if lazily else read_detector(path)
        with self._lock:
            self._check_idle()
            self._run, self._remarks, self.overview = None, [], None
            self._take(detector, name, None, path.read_bytes())
            self._unread = self.content if lazily else None

    def set_images(self, labels: Sequence[Label]) -> None:
        """Take a project's labels of images whose video is absent, to learn them with those of the videos."""
        self._images = labels
        self._num_images = len({(one.video, one.image or one.frame) for one in labels if one.has_position})

    def start(
        self,
        sessions: Iterable[Session],
        scheme: Scheme,
        *,
        again: bool,
        renamed: Mapping[Role, Role] | None = None,
    ) -> None:
        """Learn these videos' labels; ``again`` goes on from the detector.

        ``renamed`` says what the scheme calls the points of the project's images.
        """
        images = _in_scheme(self._images, scheme, renamed or {})
        # Before the lock: whoever holds that of a session may be waiting for the detector.
        by_video = [labels_of(one, self._folder / one.folder.name, scheme) for one in sessions]
        with self._lock:
            self._check_idle()
            earlier = self.detector if again else None
            videos = [labels[0].video for labels in by_video if labels]
            if not (videos or images):
                raise UserError("there are no labels: name the parts, and place them in about ten frames")
            labels = [label for own in by_video for label in own] + images
            self._stopped, self._share, self._remarks = False, 0.0, []
            self.overview = None
            name = self.name if again else (videos[0].name if len(videos) == 1 else "detector") + SUFFIX
            self._run = self._executor.submit(self._learn, labels, earlier, name)

    def rename(self, parts: Mapping[str, str]) -> None:
        """Give parts of the detector new names, unless it has these already."""
        with self._lock:
            self._check_idle()  # the detector that is being learnt would have the former names
            if self._detector and {part for _, part in self._detector.points}.isdisjoint(parts.values()):
                self._detector = _renamed(self._detector, parts)
                self.content = None

    def stop(self) -> None:
        """End the run after its next step. The same labels go on from there."""
        self._stopped = True

    def close(self) -> None:
        self.stop()
        self._executor.shutdown()

    def to_json(self) -> dict[str, Any]:
        """How learning goes, and the detector if there is one."""
        with self._lock:
            run, about = self._run, self._detector and detector_json(self._detector)
            condition, error = "idle", None
            if run is not None and not run.done():
                condition = "stopping" if self._stopped else "learning"
            elif run is not None:
                error = run.exception()
                condition = (
                    "stopped" if isinstance(error, InterruptedError) else "failed" if error else "done"
                )
            own = {"name": self.name, "number": self.number, "has_picture": self.picture is not None}
            return {
                "condition": condition,
                "share": self._share,
                "num_images": self._num_images,
                "remarks": list(self._remarks),
                "overview": self.overview
                and {"lines": self.overview.lines, "run": self.overview.sheet.parent.name},
                "error": self._message(error) if condition == "failed" else None,
                "detector": about and about | own,
            }

    def _learn(self, labels: list[Label], earlier: Detector | None, name: str) -> None:
        learning = importlib.import_module("retracker.learning")  # Lightning is slow to load
        run = importlib.import_module("retracker.detection.run")
        listener = run.Listener(
            say=lambda remark: self._remarks.append(self._without_folders(remark)),
            show=lambda overview: setattr(self, "overview", overview),
            progress=lambda share: setattr(self, "_share", share),
            stop=lambda: self._stopped,
        )
        try:
            # The user's scheme says which points are landmarks.
            overrides = [*learning.device_overrides(self._device), learning.landmarks_override([])]
            detector, folder = learning.learn_in(
                self._folder / "runs", labels, None, earlier, listener, overrides
            )
        except BaseException as error:
            if not isinstance(error, ValueError | InterruptedError):
                traceback.print_exception(error)
            raise
        picture = folder / run.PICTURE
        with self._lock:
            self._take(detector, name, picture if picture.exists() else None)

    def _take(
        self, detector: Detector, name: str, picture: Path | None, content: bytes | None = None
    ) -> None:
        self.content = content
        self._unread = None
        self._detector = detector
        self.name = name
        self.picture = picture
        self.number += 1

    def _check_idle(self) -> None:
        if self._run is not None and not self._run.done():
            raise Conflict("a detector is being learnt: wait for it, or stop it")

    def _message(self, error: BaseException | None) -> str:
        if isinstance(error, ValueError):
            return self._without_folders(str(error))
        return f"learning failed ({type(error).__name__}); the server's terminal says more"

    def _without_folders(self, text: str) -> str:
        for folder in self._folder.iterdir():
            text = text.replace(f"{folder}{os.sep}", "")
        return text


def _in_scheme(labels: Iterable[Label], scheme: Scheme, renamed: Mapping[Role, Role]) -> list[Label]:
    """Give a project's labels the present names, and leave out points that the scheme lacks."""
    names = scheme.points
    kept = []
    for label in labels:
        animal, part = (
            normalize("NFC", " ".join(name.split())) for name in (label.individual or "", label.part)
        )
        animal, part = renamed.get((animal, part), (animal, part))
        if (animal, part) in names:
            kept.append(label._replace(individual=animal, part=part, name=names[animal, part]))
    return kept


def _with_nets(outline: Detector, whole: Detector) -> Detector:
    landmarks = outline.landmarks and whole.landmarks and _with_nets(outline.landmarks, whole.landmarks)
    return replace(outline, net=whole.net, landmarks=landmarks)


def _renamed(detector: Detector, parts: Mapping[str, str]) -> Detector:
    names = [
        name.removesuffix(part) + parts[part] if part in parts else name
        for name, (_, part) in zip(detector.names, detector.points, strict=True)
    ]
    return replace(
        detector,
        names=tuple(names),
        parts=tuple(parts.get(part, part) for part in detector.parts),
        edges=tuple((parts.get(one, one), parts.get(other, other)) for one, other in detector.edges),
        landmarks=detector.landmarks and _renamed(detector.landmarks, parts),
    )


def labels_of(session: Session, folder: Path, scheme: Scheme | None = None) -> list[Label]:
    """The user's answers for the points of a scheme, or else for all that have names.

    Their video gets a link in the folder, where it outlives the session.
    """
    video = folder / f"{file_stem(session.clip.name)}.mp4"  # the decoder goes by the content
    stored = StoredVideo.at(str(video.absolute()))
    with session.lock:
        points = list(session.points.values())
        if scheme is not None and scheme.points:
            points = [
                replace(point, individual=role[0]) for role, point in points_of(session.work, scheme).items()
            ]
    labels = [label._replace(video=stored) for point in points for label in point.answers]
    if not labels:
        return []
    folder.mkdir(parents=True, exist_ok=True)
    for make in (os.link, os.symlink, shutil.copyfile):
        if not video.exists():
            with suppress(OSError):
                make(session.clip.path.absolute(), video)
    return labels


def detector_json(detector: Detector) -> dict[str, Any]:
    """Its points, and its report with a row for each part; JSON has no NaN."""
    about = {"points": point_names(detector.names), "num_frames": len(detector.learnt_frames), "report": None}
    if (report := detector.report) is None:
        return about
    errors = [[None if isnan(x) else x for x in column] for column in (report.median_px, report.worst_px)]
    rows = list(zip(report.parts, report.found, report.labelled, *errors, strict=True))
    return about | {"report": {"frames": report.frames, "rows": rows, "caveat": report.caveat}}
