"""The napari widget that tracks the points of a layer through a film."""

from collections.abc import Sequence
from dataclasses import dataclass
from threading import Event
from typing import Any

import numpy as np
import pandas as pd
import torch
from jaxtyping import Float
from magicgui.widgets import ComboBox, Container, Label, ProgressBar, PushButton, SpinBox, create_widget
from napari.components import ViewerModel
from napari.layers import Image, Points, Tracks
from napari.qt.threading import create_worker
from napari.utils import Colormap
from napari.utils.notifications import show_warning
from qtpy.QtCore import QObject, Signal

from retracker import types
from retracker.checkpoint import load
from retracker.napari.tracking import LayerFrames, to_xy, to_yx, track_points
from retracker.visualize.drawing import rainbow

POSITION = ["frame", "y", "x"]  # of a row, in pixels of the film as napari counts them
FOUND = ["found_y", "found_x"]  # where tracking put the point; NaN if a person did
KEY = ["track", "frame"]
FORWARD, BACKWARD, BOTH = "forward", "backward", "both ways"
NAMES = ("label", "name")  # features that hold the names of points
RESULT = "retracker"  # in the metadata of a layer that tracking made
PLACE = ("scale", "translate", "rotate", "shear", "affine")  # how a layer lies in the world


@dataclass(frozen=True, kw_only=True)
class TrackRequest:
    """What to track, in pixels of the film."""

    film: Image
    points: Points
    queries: pd.DataFrame  # rows of the layer's table, all in frame ``start``
    start: int
    ways: tuple[range, ...]  # the frames to go through, each way from ``start`` on


class _Progress(QObject):
    """Carries progress from the thread that tracks to that of the window."""

    made = Signal(int, int)


class TrackPoints(Container):
    """Tracks the points of the current frame, and adds them as a layer of points and one of tracks.

    If the points are such a result, and some were moved by hand in the current frame, only these are tracked,
    up to where they were moved before or after. napari gives its viewer to an argument of this name.
    """

    def __init__(self, napari_viewer: ViewerModel) -> None:
        self._viewer, self._stop, self._progress = napari_viewer, Event(), _Progress()
        self._model: torch.nn.Module | None = None
        self._worker: Any = None
        self.film = create_widget(annotation=Image, label="film")
        self.points = create_widget(annotation=Points, label="points")
        self.direction = ComboBox(choices=[FORWARD, BACKWARD, BOTH], label="direction")
        self.frames = SpinBox(value=100, min=1, max=10**6, label="frames", tooltip="At most, each way")
        self.start = PushButton(text="Track")
        self.halt = PushButton(text="Stop", enabled=False)
        self.bar = ProgressBar(label=" ")
        self.status = Label(label=" ", value="Add points to a frame, then track them.")
        buttons = Container(widgets=[self.start, self.halt], layout="horizontal", labels=False, label=" ")
        super().__init__(
            widgets=[self.film, self.points, self.direction, self.frames, buttons, self.bar, self.status]
        )
        self.start.changed.connect(lambda _: self.track())
        self.halt.changed.connect(lambda _: self._stop.set())
        self._progress.made.connect(self._show_progress)

    def track(self) -> None:
        """Track in the background, from the current frame on."""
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
        now = film.world_to_data(self._viewer.dims.point)
        start, last = round(now[0]), len(_array(film)) - 1
        table = table_of_layer(points, film, self._viewer.dims.point)
        queries = table[table["frame"] == start]
        if by_hand(queries).any():
            queries = queries[by_hand(queries)]
        if not len(queries):
            raise ValueError(
                f"{points.name}: has no points in frame {start}. Add some there, or go to a frame that has."
            )
        count = self.frames.value
        forward = range(start, min(start + count, last) + 1)
        backward = range(start, max(start - count, 0) - 1, -1)
        ways = {FORWARD: (forward,), BACKWARD: (backward,), BOTH: (forward, backward)}[self.direction.value]
        return TrackRequest(film=film, points=points, queries=queries, start=start, ways=ways)

    def _run(self, job: TrackRequest) -> pd.DataFrame:
        """Not in the window's thread: it may take minutes."""
        if self._model is None:
            self._model = load("tiny").to("cuda" if torch.cuda.is_available() else "cpu")
        xy = to_xy(job.queries[POSITION].to_numpy(dtype=float))
        total, tables = sum(map(len, job.ways)), []
        for way, numbers in enumerate(job.ways):
            before = sum(map(len, job.ways[:way]))

            def progress(done: int, _: int, before: int = before) -> None:
                self._progress.made.emit(before + done, total)

            film = LayerFrames(_array(job.film))
            found = track_points(self._model, film, xy, numbers, progress, self._halted)
            tables.append(table_of_tracks(found, numbers, job.queries))
        return pd.concat(tables, ignore_index=True).drop_duplicates(["track", "frame"])

    def _halted(self) -> bool:
        """Whether somebody pressed Stop, or napari is closing."""
        return self._stop.is_set() or (self._worker is not None and self._worker.abort_requested)

    def _show(self, job: TrackRequest, found: pd.DataFrame) -> None:
        """Add a layer of points and one of tracks, or bring those of an earlier result up to date."""
        is_result = RESULT in job.points.metadata
        if is_result:  # as it is now: other points may have been moved in the meantime
            table = table_of_layer(job.points, job.film, self._viewer.dims.point)
            table = replaced(table, found, job.start)
        else:
            table = found.sort_values(KEY[::-1])
        name = job.points.name if is_result else f"{job.points.name} tracked"
        layers, step = self._viewer.layers, self._viewer.dims.current_step
        for old in [layer for layer in layers if is_result and layer.name in (name, f"{name}: paths")]:
            layers.remove(old)
        place = {key: getattr(job.film, key) for key in PLACE}
        seen = table[table["visible"]].sort_values(KEY)
        names = next((column for column in NAMES if column in table), None)
        colours = _colours(table, _array(job.film).shape[1:3])
        shades = Colormap(colours[np.unique(table["track"], return_index=True)[1]], interpolation="zero")
        paths = Tracks(
            seen[["track", *POSITION]].to_numpy(),
            name=f"{name}: paths",
            colormaps_dict={"track_id": shades},
            **place,
        )
        layers.append(paths)
        result = Points(
            table[POSITION].to_numpy(dtype=float),
            name=name,
            features=table.drop(columns=POSITION).reset_index(drop=True),
            text=names and {"string": f"{{{names}}}", "color": "white", "size": 9, "translation": [0, -4, 4]},
            symbol=np.where(table["visible"], "disc", "ring"),
            size=job.points.current_size * job.points.scale[-1] / job.film.scale[-1],
            face_color=colours,
            border_color=colours,
            metadata={RESULT: True},
            **place,
        )
        layers.append(result)
        self._viewer.dims.current_step = step
        self.points.value = result
        share = table["visible"].mean()
        self.status.value = f"{table['frame'].nunique()} frames; points are visible in {share:.0%} of them."

    def _set_running(self, *, running: bool) -> None:
        self.start.enabled, self.halt.enabled = not running, running
        self.status.value = "Tracking ..." if running else self.status.value

    def _show_progress(self, done: int, total: int) -> None:
        self.bar.max, self.bar.value = total, done
        self.status.value = f"{done} of {total} frames"


def _colours(table: pd.DataFrame, size: tuple[int, int]) -> Float[np.ndarray, "R 3"]:
    """One for each point, the same in all frames; they tell few points well apart."""
    starts = table.drop_duplicates("track").sort_values("track")
    colours = np.array(rainbow(starts[["x", "y"]].to_numpy(dtype=float), *size)) / 255
    return colours[np.searchsorted(starts["track"], table["track"])]


def _array(film: Image) -> Any:
    """A film's frames at full resolution."""
    return film.data[0] if film.multiscale else film.data


def table_of_layer(points: Points, film: Image, now: Sequence[float]) -> pd.DataFrame:
    """A row for each point: where it lies in the film (napari's px), its features, its track's number.

    Points without time lie in the frame that is shown ``now`` (in the world's units).
    """

    def move(position: np.ndarray) -> np.ndarray:
        world = points.data_to_world(position)
        return np.array(film.world_to_data([*now[: len(now) - len(world)], *world]))

    # The way from one layer to the other is affine: where it takes the origin and the axes says all.
    origin = move(np.zeros(points.ndim))
    axes = np.array([move(axis) - origin for axis in np.eye(points.ndim)])
    table = points.features.reset_index(drop=True)
    table[POSITION] = points.data @ axes + origin
    table["frame"] = table["frame"].round().astype(int)
    if RESULT not in points.metadata:
        table["track"] = table.groupby("frame").cumcount()
        table[FOUND] = np.nan
    added = table.duplicated(KEY).to_numpy()  # to a result, by hand: napari gives them a neighbour's features
    table.loc[added, "track"] = table["track"].max() + 1 + np.arange(added.sum())
    names = np.broadcast_to(np.asarray(points.text.values, dtype=str), len(table))
    if not set(NAMES) & set(table) and names.any():
        table["name"] = names
    return table


def table_of_tracks(found: types.Tracks, numbers: range, queries: pd.DataFrame) -> pd.DataFrame:
    """The tracks (T N) of queries with a ``track`` number each, which were given in the first frame."""
    frames = list(numbers)[: len(found.tracks)]
    table = pd.concat([queries] * len(frames), ignore_index=True)
    table["frame"] = np.repeat(frames, len(queries))
    table[POSITION[1:]] = table[FOUND] = to_yx(found.tracks).reshape(-1, 2)
    table["visible"] = found.visible.numpy().reshape(-1)
    table["confidence"] = found.confidence.numpy().reshape(-1)
    table.loc[table["frame"] == numbers.start, FOUND] = np.nan
    return table


def by_hand(table: pd.DataFrame) -> np.ndarray:
    """Which rows a person placed or moved."""
    return ~np.isclose(table[POSITION[1:]], table[FOUND], atol=1e-3).all(axis=1)


def replaced(table: pd.DataFrame, found: pd.DataFrame, start: int) -> pd.DataFrame:
    """A table with newly found rows in place of its own, for each point up to where it was placed by hand."""
    hand = table[by_hand(table)]
    parts = []
    for track, rows in found.groupby("track"):
        fixed = hand.loc[hand["track"] == track, "frame"]
        before, after = fixed[fixed < start].max(), fixed[fixed > start].min()  # NaN where there is none
        parts.append(rows[~((rows["frame"] <= before) | (rows["frame"] >= after))])
    table = pd.concat([*parts, table]).drop_duplicates(KEY)
    return table.sort_values(["frame", "track"], ignore_index=True)
