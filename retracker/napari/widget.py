"""The napari widget that tracks the points of a layer through a film."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import count

import pandas as pd
import torch
from magicgui.widgets import ComboBox, PushButton, SpinBox
from napari.components import ViewerModel
from napari.layers import Image, Points
from napari.utils.notifications import show_warning

from retracker.napari import point_tables
from retracker.napari.confidence import check_box
from retracker.napari.panel import Panel, in_a_row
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


class TrackPoints(Panel):
    """Tracks the points of the current frame, and adds them as a layer of points and one of tracks.

    If the points are such a result and some were moved or added by hand, these are keyframes, and only the
    frames around them are tracked. napari gives its viewer to an argument of this name.
    """

    def __init__(self, napari_viewer: ViewerModel) -> None:
        super().__init__(napari_viewer, "Add points to a frame, then track them.")
        self.weights = ComboBox(choices=WEIGHTS, label="weights", tooltip=ABOUT_WEIGHTS)
        self.direction = ComboBox(choices=[FORWARD, BACKWARD, BOTH], label="direction")
        self.frames = SpinBox(value=100, min=1, max=10**6, label="frames", tooltip="At most, each way")
        self.check = check_box()
        self.start = PushButton(text="Track")
        settings = [self.film, self.points, self.weights, self.direction, self.frames, self.min_confidence]
        self.extend([*settings, self.check, in_a_row(self.start, self.halt), self.bar, self.status])
        self.start.changed.connect(lambda _: self.track())

    def track(self) -> None:
        """Track in the background: around the corrections, or else from the current frame on."""
        try:
            job = self._job()
        except ValueError as error:
            show_warning(str(error))
            return
        self._launch("Tracking ...", lambda: self._run(job), returned=lambda table: self._show(job, table))

    def _job(self) -> TrackRequest:
        """Raises ValueError if there is nothing to track."""
        film, points = self._chosen_film(), self.points.value
        if points is None:
            raise ValueError("ReTracker needs points to track: add a points layer.")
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
            cause = f"lie outside {film.name}, or are predictions below the min. confidence"
            raise ValueError(f"{points.name}: its points in frame {start} {cause}.")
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
        model = self._model(job.weights)
        total = sum(_num_steps(task, check=job.check) for task in job.tasks)
        done = count(1)

        def progress(*_: int) -> None:
            step = min(next(done), total)
            self._messages.progress.emit(step, total, f"{step} of {total} frames")

        film = LayerFrames(frames_of(job.film))
        tables = [job.table[:0]]
        for task in job.tasks:
            tables += _track(model, film, task, progress, self._halted, check=job.check)
            if self._halted():  # its corrections are still to be tracked
                break
            tables.append(point_tables.as_tracked(task.queries))
        return pd.concat(tables, ignore_index=True)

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

    def _set_running(self, *, running: bool) -> None:
        super()._set_running(running=running)
        self.start.enabled = not running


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
