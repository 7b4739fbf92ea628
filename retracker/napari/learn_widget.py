"""The napari widget that learns a detector from a layer's labels, and finds its points in any film."""

import shutil
import weakref
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from itertools import count
from math import inf
from pathlib import Path
from tempfile import mkdtemp

import pandas as pd
from magicgui.widgets import CheckBox, PushButton, TextEdit, show_file_dialog
from napari.components import ViewerModel
from napari.layers import Image, Points
from napari.utils.notifications import show_error, show_warning
from qtpy.QtCore import QStandardPaths, Qt
from qtpy.QtGui import QFontDatabase, QPixmap
from qtpy.QtWidgets import QLabel, QScrollArea

from retracker import learning
from retracker.detection.detector import Detector, read_detector
from retracker.detection.proposals import learnt_frames_of, propose
from retracker.detection.run import PICTURE, Listener
from retracker.media.labels.records import Edges, Label
from retracker.napari.detecting import table_of_detections, with_labels
from retracker.napari.labels import labels_by_people, skeleton_of, source_of, video_of
from retracker.napari.panel import Panel, in_a_row, layer_box
from retracker.napari.point_tables import POSITION, frames_of

SUFFIX = ".safetensors"
NOTES_PX = 420  # wide enough for the table of errors
POINT_SIZE = 0.03  # of the side of the crop around an animal
ABOUT_WHOLE_FRAMES = (
    "In a frame where you moved a point, the accepted points are labels, too. Check them all."
)
ABOUT_GOING_ON = "Start from the present detector, and add the labels that it has learnt from in this window."


@dataclass(frozen=True, kw_only=True)
class Learnt:
    """A detector, and what this window has of its run."""

    detector: Detector
    labels: dict[object, list[Label]]  # by the id of their layer, oldest first
    picture: Path | None  # of the held-out frames


class LearnPoints(Panel):
    """Learns the named points of a layer, and adds what the detector finds in a film as a result."""

    overrides: Sequence[str] = ()  # of ``+experiment=detector``, for scripts

    def __init__(self, napari_viewer: ViewerModel) -> None:
        super().__init__(napari_viewer, "Label about ten frames, or open a detector.")
        self._scratch = Path(mkdtemp(prefix="retracker-"))  # a stopped run goes on from here
        weakref.finalize(self, shutil.rmtree, self._scratch, ignore_errors=True)
        self._learnt: Learnt | None = None
        self._proposed: list[int] = []
        self.whole_frames = CheckBox(text="whole corrected frames", tooltip=ABOUT_WHOLE_FRAMES)
        self.go_on = CheckBox(text="go on from the detector", tooltip=ABOUT_GOING_ON)
        self.keyframes = layer_box(Points, "keyframes", nullable=True)
        self.learn_button = self._button("Learn", self.learn)
        self.detect_button = self._button("Detect", self.detect)
        self.open_button = self._button("Open...", lambda: self._ask("r", self.open))
        self.save_button = self._button("Save...", lambda: self._ask("w", self.save))
        self.picture_button = self._button("Held-out frames", self._show_picture)
        self.next_button = self._button("Next proposed frame", self.go_to_proposed)
        self.notes = TextEdit()
        self.notes.min_width = NOTES_PX
        self.notes.native.setReadOnly(True)
        self.notes.native.setFontFamily(QFontDatabase.systemFont(QFontDatabase.SystemFont.FixedFont).family())
        self.status.native.setTextFormat(Qt.TextFormat.PlainText)

        files = in_a_row(self.open_button, self.save_button, self.picture_button)
        files.label = "detector"
        self.extend(
            [self.film, self.points, self.whole_frames, self.go_on, self.keyframes, self.min_confidence]
        )
        self.extend([in_a_row(self.learn_button, self.detect_button, self.halt), self.bar, self.status])
        self.extend([in_a_row(self.next_button), files])
        self.native.layout().addWidget(self.notes.native)  # also across the column of captions
        self.film.changed.connect(self._leave_film)
        self._messages.remark.connect(self._note)
        self._set_running(running=False)
        self._open_latest()

    def learn(self) -> None:
        """Learn in the background. Raises ValueError if the layer has no labels."""
        film, points = self._chosen_film(), self.points.value
        if points is None:
            raise ValueError("ReTracker needs labels to learn from: add a points layer.")
        whole_from = self.min_confidence.value if self.whole_frames.value else inf
        labels = labels_by_people(points, film, self._viewer.dims.point, whole_from)
        if not labels:
            hint = "predictions do not count, and names are taken from a feature called label or name"
            raise ValueError(f"{points.name}: has no named points that you placed in {film.name}; {hint}.")
        earlier = self._learnt if self.go_on.value else None
        edges = skeleton_of(points, film)
        self.notes.native.setPlainText("")
        self._note(f"Learning from {len(labels)} labels in {len({label.frame for label in labels})} frames.")
        self._launch(
            "Reading the labelled frames ...",
            lambda: self._learn(points.unique_id, labels, edges, earlier),
            returned=self._adopt,
            errored=self._fail,
        )

    def detect(self) -> None:
        """Find the points in the whole film, in the background. Raises ValueError for unknown keyframes."""
        film, layer = self._chosen_film(), self.keyframes.value
        layer = Points(ndim=3) if layer is None else layer
        labels = labels_by_people(layer, film, self._viewer.dims.point)
        detector, keyframes = with_labels(self._detector(), labels)
        self._launch(
            "Detecting ...",
            lambda: self._detect(film, detector, keyframes),
            returned=lambda found: self._show(film, detector, *found),
            errored=self._fail,
        )

    def open(self, path: Path) -> None:
        """Raises ValueError or OSError if the file is no detector."""
        detector = read_detector(path)
        self.notes.native.setPlainText(path.name)
        self._adopt(Learnt(detector=detector, labels={}, picture=None))

    def save(self, path: Path) -> None:
        """Raises ValueError rather than replace a file that the user has not named."""
        if path.suffix != SUFFIX:
            path = path.with_name(path.name + SUFFIX)
            if path.exists():
                raise ValueError(f"{path} exists; to replace it, give its name with {SUFFIX}.")
        self._detector().save(path)
        self.status.value = f"Saved {path.name}."

    def go_to_proposed(self) -> None:
        """Show the next of the frames that are most worth correcting; after the last, the first."""
        film, dims = self._chosen_film(), self._viewer.dims
        shown = round(film.world_to_data(dims.point)[0])
        frame = next((t for t in self._proposed if t > shown), self._proposed[0])
        dims.set_point(dims.ndim - 3, film.data_to_world((frame, 0, 0))[0])

    def _open_latest(self) -> None:
        """Go on with the detector that was learnt last, in any window."""
        latest = max(kept_folder().glob(f"detector_*{SUFFIX}"), default=None)
        if latest is not None:
            try:
                self.open(latest)
            except (ValueError, OSError) as error:
                self._note(str(error))
            else:
                self._note(f"This is the detector that you learnt last. It is kept in {latest.parent}")

    def _keep(self, detector: Detector) -> None:
        """Not in the window's thread: the widget may have been closed while it learnt."""
        path = kept_folder() / f"detector_{datetime.now(UTC):%Y-%m-%d_%H%M%S_%f}{SUFFIX}"
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            detector.save(path)
        except OSError as error:
            self._messages.remark.emit(f"The detector could not be kept ({error}). Press Save... to keep it.")
        else:
            self._messages.remark.emit(f"The detector is kept as {path}")

    def _learn(self, layer_id: object, own: list[Label], edges: Edges, earlier: Learnt | None) -> Learnt:
        """Not in the window's thread."""
        labels = {key: kept for key, kept in earlier.labels.items() if key != layer_id} if earlier else {}
        labels[layer_id] = own

        def progress(share: float) -> None:
            self._messages.progress.emit(round(100 * share), 100, "Learning ...")

        listener = Listener(say=self._messages.remark.emit, progress=progress, stop=self._halted)
        together = [label for of_layer in labels.values() for label in of_layer]
        overrides = [*learning.device_overrides("auto"), learning.landmarks_override([]), *self.overrides]
        start = earlier.detector if earlier else None
        detector, folder = learning.learn_in(self._scratch, together, None, start, listener, overrides)
        picture = None if detector.report is None else folder / PICTURE
        parts = {part for _, part in detector.points}
        detector = replace(detector, edges=tuple(filter(parts.issuperset, edges)) or detector.edges)
        self._keep(detector)
        return Learnt(detector=detector, labels=labels, picture=picture)

    def _detect(
        self, film: Image, detector: Detector, keyframes: pd.DataFrame
    ) -> tuple[pd.DataFrame, list[int]]:
        """The rows of the result, and the proposed frames. Not in the window's thread."""
        total, done = len(frames_of(film)), count(1)

        def progress() -> None:
            step = next(done)
            self._messages.progress.emit(step, total, f"{step} of {total} frames")

        found = detector.find(self._model("tiny"), source_of(film), progress, self._halted)
        if not len(found.tracks):
            raise InterruptedError
        if sentence := detector.unfamiliar(found, source_of(film)):
            self._messages.remark.emit(f"{sentence} Correct the proposed frames, and learn again.")
        labelled = learnt_frames_of(detector, video_of(film).name)
        return table_of_detections(found, detector, keyframes), propose(found, labelled=labelled)

    def _adopt(self, learnt: Learnt) -> None:
        self._learnt = learnt
        detector = learnt.detector
        self._note(repr(detector))
        if detector.report is not None:
            self._note(f"Errors on the held-out frames ({len(detector.report.frames)}):\n{detector.report}")
            self._note(detector.report.caveat)
        self.status.value = "Choose a video, and press Detect."
        self._set_running(running=False)

    def _show(self, film: Image, detector: Detector, table: pd.DataFrame, proposed: list[int]) -> None:
        step = self._viewer.dims.current_step
        size = POINT_SIZE * max(detector.body.size) * abs(detector.body.turn)
        result = Points(table[POSITION].to_numpy(dtype=float), name=f"{film.name} detected", size=size)
        self._viewer.layers.append(result)
        self._draw(result, table, film)
        self._viewer.dims.current_step = step
        with self.points.changed.blocked():
            self.points.value = result
        self._proposed = proposed if film is self.film.value else []
        if proposed:
            self._note(f"Proposed frames of {film.name}: {', '.join(map(str, proposed))}")

    def _show_picture(self) -> None:
        """In a window of its own: as a layer, it would count as a film."""
        assert self._learnt is not None
        picture, window = QLabel(), QScrollArea(self.native)
        picture.setPixmap(QPixmap(str(self._learnt.picture)))
        window.setWidget(picture)
        window.setWindowFlag(Qt.WindowType.Window)
        window.setWindowTitle("Held-out frames (rings: labels, dots: found)")
        window.resize(picture.size().boundedTo(self.native.window().size()))
        window.show()

    def _fail(self, error: Exception) -> None:
        if isinstance(error, InterruptedError):
            self.status.value = "Stopped."
            return
        self.status.value = "It has failed."
        self._note(str(error))
        if not isinstance(error, ValueError | OSError):
            raise error
        show_error(str(error))

    def _note(self, text: str) -> None:
        """Add a paragraph of plain text: names may look like HTML."""
        before = self.notes.native.toPlainText()
        self.notes.native.setPlainText(f"{before}\n\n{text}".lstrip("\n"))

    def _detector(self) -> Detector:
        if self._learnt is None:
            raise ValueError("ReTracker needs a detector: learn one, or open its file.")
        return self._learnt.detector

    def _leave_film(self) -> None:
        """Keyframes and proposed frames are those of one film."""
        self.keyframes.value = None
        self._proposed = []
        self.next_button.enabled = False

    def _set_running(self, *, running: bool) -> None:
        super()._set_running(running=running)
        learnt = self._learnt
        self.learn_button.enabled = self.open_button.enabled = not running
        self.detect_button.enabled = self.go_on.enabled = learnt is not None and not running
        self.save_button.enabled = learnt is not None
        self.picture_button.enabled = learnt is not None and learnt.picture is not None
        self.next_button.enabled = bool(self._proposed)

    def _ask(self, mode: str, action: Callable[[Path], None]) -> None:
        path = show_file_dialog(mode, caption="Detector", filter=f"*{SUFFIX}")
        if path:
            action(Path(path))

    def _button(self, text: str, action: Callable[[], None]) -> PushButton:
        """A user's mistake is shown as a warning."""

        def press() -> None:
            try:
                action()
            except (ValueError, OSError) as error:
                show_warning(str(error))

        button = PushButton(text=text)
        button.changed.connect(press)
        return button


def kept_folder() -> Path:
    """Where every learnt detector is saved: among the user's data, since caches get emptied."""
    data = QStandardPaths.writableLocation(QStandardPaths.StandardLocation.GenericDataLocation)
    return Path(data, "retracker", "detectors")
