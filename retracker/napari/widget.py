"""The napari widget that tracks the points of a layer through a film."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import count
from threading import Event
from typing import Any

import pandas as pd
import torch
from magicgui.widgets import (
    CheckBox,
    ComboBox,
    Container,
    FloatSpinBox,
    Label,
    ProgressBar,
    PushButton,
    SpinBox,
    create_widget,
)
from napari.components import ViewerModel
from napari.layers import Image, Points
from napari.qt.threading import create_worker
from napari.utils.notifications import show_warning
from qtpy.QtCore import QObject, Signal

from retracker.checkpoint import load
from retracker.devices import best_device
from retracker.napari import point_tables
from retracker.napari.confidence import BOX_OPTIONS, CHECK, CHECK_OPTIONS, THRESHOLD
from retracker.napari.layers import place_of, show_paths, show_points
from retracker.napari.point_tables import (
    POSITION,
    Task,
    frames_of,
    is_result,
    table_of_result,
    table_of_tracks,
)
from retracker.napari.tracking import LayerFrames, to_keyframes, to_xy, track_keyframes, track_points

FORWARD, BACKWARD, BOTH = "forward", "backward", "both ways"
WEIGHTS = ("tiny", "dino")
ABOUT_WEIGHTS = "dino is about five times slower on a CPU, and downloads DINOv2 (88 MB) at its first use"


@dataclass(frozen=True, kw_only=True)
class TrackRequest:
    """What to track, in pixels of the film."""

    film: Image
    points: Points
    table: pd.DataFrame  # of the layer, when tracking starts
    tasks: list[Task]
    weights: str
    check: bool


class _Progress(QObject):
    """Carries progress from the thread that tracks to that of the window."""

    made = Signal(int, int)


class TrackPoints(Container):
    """Tracks the points of the current frame, and adds them as a layer of points and one of tracks.

    If the points are such a result and some were moved or added by hand, these are keyframes, and only the
    frames around them are tracked. napari gives its viewer to an argument of this name.
    """

    def __init__(self, napari_viewer: ViewerModel) -> None:
        self._viewer, self._stop, self._progress = napari_viewer, Event(), _Progress()
        self._models: dict[str, torch.nn.Module] = {}
        self._worker: Any = None
        self.film = create_widget(annotation=Image, label="film")
        self.points = create_widget(annotation=Points, label="points")
        self.weights = ComboBox(choices=WEIGHTS, label="weights", tooltip=ABOUT_WEIGHTS)
        self.direction = ComboBox(choices=[FORWARD, BACKWARD, BOTH], label="direction")
        self.frames = SpinBox(value=100, min=1, max=10**6, label="frames", tooltip="At most, each way")
        self.min_confidence = THRESHOLD.show_in(FloatSpinBox(**BOX_OPTIONS))
        self.check = CHECK.show_in(CheckBox(**CHECK_OPTIONS))
        self.start = PushButton(text="Track")
        self.halt = PushButton(text="Stop", enabled=False)
        self.bar = ProgressBar(label=" ")
        self.status = Label(label=" ", value="Add points to a frame, then track them.")
        buttons = Container(widgets=[self.start, self.halt], layout="horizontal", labels=False, label=" ")
        settings = [self.film, self.points, self.weights, self.direction, self.frames, self.min_confidence]
        super().__init__(widgets=[*settings, self.check, buttons, self.bar, self.status])
        self.start.changed.connect(lambda _: self.track())
        self.halt.changed.connect(lambda _: self._stop.set())
        self.points.changed.connect(self._redraw)
        self.min_confidence.changed.connect(self._redraw)
        self._progress.made.connect(self._show_progress)

    def track(self) -> None:
        """Track in the background: around the corrections, or else from the current frame on."""
        try:
            job = self._job()
        except ValueError as error:
            show_warning(str(error))
            return
        self._stop.clear()
        self._set_running(running=True)
        connect = {
            "returned": lambda table: self._show(job, table),
            "finished": lambda: self._set_running(running=False),
        }
        self._worker = create_worker(self._run, job, _connect=connect, _start_thread=False)
        self._worker.start()

    def _job(self) -> TrackRequest:
        """Raises ValueError if there is nothing to track."""
        film, points = self.film.value, self.points.value
        if film is None or points is None:
            raise ValueError(
                "ReTracker needs a film (an image layer) and a points layer: add the one that is missing."
            )
        if film.ndim != 3:
            raise ValueError(
                f"{film.name}: expected frames of (y, x), got {film.ndim} axes; split it into single stacks."
            )
        now = self._viewer.dims.point
        start = round(film.world_to_data(now)[0])
        if is_result(points):
            table = table_of_result(points, film)
        else:
            table = point_tables.table_of_labels(points, film, now)
        reach = {frame: self._reach(frame, film) for frame in table["frame"].unique().tolist()}
        tasks = point_tables.plan_corrections(table, reach)
        if not tasks and start not in reach:
            raise ValueError(
                f"{points.name}: has no points in frame {start}. Add some there, or go to a frame that has."
            )
        tasks = tasks or point_tables.plan_tracking(table, start, reach[start], self.min_confidence.value)
        if not tasks:
            raise ValueError(f"{points.name}: none of its points in frame {start} lies in {film.name}.")
        return TrackRequest(
            film=film,
            points=points,
            table=table,
            tasks=tasks,
            weights=self.weights.value,
            check=self.check.value,
        )

    def _reach(self, start: int, film: Image) -> range:
        """The frames that the chosen direction and number cover."""
        before = 0 if self.direction.value == FORWARD else self.frames.value
        after = 0 if self.direction.value == BACKWARD else self.frames.value
        return range(max(start - before, 0), min(start + after + 1, len(frames_of(film))))

    def _run(self, job: TrackRequest) -> pd.DataFrame:
        """The rows that were tracked. Not in the window's thread: it may take minutes."""
        if job.weights not in self._models:
            self._models[job.weights] = load(job.weights).to(best_device())
        total = sum(_num_steps(task, check=job.check) for task in job.tasks)
        done = count(1)

        def progress(*_: int) -> None:
            self._progress.made.emit(min(next(done), total), total)

        film = LayerFrames(frames_of(job.film))
        tables = [job.table[:0]]
        for task in job.tasks:
            tables += _track(self._models[job.weights], film, task, progress, self._halted, check=job.check)
            if self._halted():  # its corrections are still to be tracked
                break
            tables.append(point_tables.as_tracked(task.queries))
        return pd.concat(tables, ignore_index=True)

    def _halted(self) -> bool:
        """Whether somebody pressed Stop, or napari is closing."""
        return self._stop.is_set() or (self._worker is not None and self._worker.abort_requested)

    def _show(self, job: TrackRequest, found: pd.DataFrame) -> None:
        """Add a layer of points and one of tracks, or bring those of an earlier result up to date."""
        layers, step = self._viewer.layers, self._viewer.dims.current_step
        if is_result(job.points) and job.points in layers:
            result = job.points
            table = point_tables.merged(
                table_of_result(result, job.film), found
            )  # points may have been moved
            result.selected_data = set()
            with result.events.data.blocker(self._on_edit):
                result.data = table[POSITION].to_numpy(dtype=float)
        else:
            table = point_tables.merged(job.table, found)
            size = job.points.current_size * job.points.scale[-1] / job.film.scale[-1]
            result = Points(
                table[POSITION].to_numpy(dtype=float), name=f"{job.points.name} tracked", size=size
            )
            layers.append(result)
        self._draw(result, table, job.film)
        self._viewer.dims.current_step = step
        with self.points.changed.blocked():
            self.points.value = result

    def _redraw(self) -> None:
        """Apply the threshold to the chosen result, which may just have been opened from a file."""
        film, points = self.film.value, self.points.value
        if (
            film is not None
            and film.ndim == 3
            and points is not None
            and is_result(points)
            and len(points.data)
        ):
            self._draw(points, table_of_result(points, film), film)

    def _draw(self, result: Points, table: pd.DataFrame, film: Image) -> None:
        threshold = self.min_confidence.value
        for key, value in place_of(film).items():
            setattr(result, key, value)
        show_points(result, table, film, threshold)
        with self.points.changed.blocked():  # napari offers the layers anew whenever one is added
            show_paths(self._viewer.layers, result, table, film)
        result.events.data.connect(self._on_edit)
        share = result.features["accepted"].mean()
        self.status.value = f"{table['frame'].nunique()} frames; {share:.0%} of the points are accepted."

    def _on_edit(self, event: Any) -> None:
        """Show a point as a label as soon as it is moved, and name one that is added."""
        result, film = event.source, self.film.value
        if (
            event.action in ("added", "changed")
            and film is not None
            and is_result(result)
            and len(result.data)
        ):
            show_points(result, table_of_result(result, film), film, self.min_confidence.value)

    def _set_running(self, *, running: bool) -> None:
        self.start.enabled, self.halt.enabled = not running, running
        self.status.value = "Tracking ..." if running else self.status.value

    def _show_progress(self, done: int, total: int) -> None:
        self.bar.max, self.bar.value = total, done
        self.status.value = f"{done} of {total} frames"


def _track(
    model: torch.nn.Module,
    film: LayerFrames,
    task: Task,
    progress: Callable[..., None],
    stop: Callable[[], bool],
    *,
    check: bool,
) -> Iterator[pd.DataFrame]:
    """The rows that a task gives."""
    queries, frames = task
    positions = queries[POSITION].to_numpy(dtype=float)
    if queries["track"].is_unique:
        for way in _ways(task):
            yield table_of_tracks(
                track_points(model, film, to_xy(positions), way, progress, stop, check=check), way, queries
            )
    else:
        keyframes = to_keyframes(positions, queries["track"].factorize()[0])
        yield table_of_tracks(
            track_keyframes(model, film, keyframes, frames, progress, stop, check=check), frames, queries
        )


def _ways(task: Task) -> list[range]:
    """From the one frame of a task's queries to either end."""
    start = int(task.queries["frame"].iloc[0])
    ways = range(start, task.frames.stop), range(start, task.frames.start - 1, -1)
    return [way for way in ways if len(way) > 1]


def _num_steps(task: Task, *, check: bool) -> int:
    """How many frames are looked at; keyframes and the check each take further passes."""
    if task.queries["track"].is_unique:
        return sum(map(len, _ways(task))) * (2 if check else 1)
    way_back = int(task.queries["frame"].max()) - task.frames.start + 1
    return way_back + len(task.frames) * (3 if check else 1)
