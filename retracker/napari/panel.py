"""What the widgets have in common: work in the background, and a result that can be corrected."""

import gc
from collections.abc import Callable
from threading import Event
from typing import Any, ClassVar

import pandas as pd
import torch
from magicgui.widgets import ComboBox, Container, Label, ProgressBar, PushButton, Widget, create_widget
from napari.components import ViewerModel
from napari.layers import Image, Points
from napari.qt.threading import create_worker
from qtpy.QtCore import QObject, Signal

from retracker.checkpoint import load
from retracker.devices import best_device
from retracker.napari.confidence import threshold_box
from retracker.napari.layers import place_of, show_paths, show_points
from retracker.napari.point_tables import is_result, table_of_result
from retracker.napari.predictions import watch


class _Messages(QObject):
    """Carries news from the thread that works to that of the window."""

    progress = Signal(int, int, str)  # done, total, and the same in words
    remark = Signal(str)


class Panel(Container[Widget]):
    """A film and a points layer, which a subclass lays out with its own widgets."""

    # napari offers its layers anew to all panels whenever one of them adds its paths.
    _is_drawing: ClassVar[bool] = False

    def __init__(self, viewer: ViewerModel, hint: str) -> None:
        super().__init__()
        self._viewer, self._stop, self._messages = viewer, Event(), _Messages()
        watch(viewer.layers)
        self._models: dict[str, torch.nn.Module] = {}
        self._worker: Any = None
        self.film = layer_box(Image, "video")
        self.points = layer_box(Points, "points")
        self.min_confidence = threshold_box()
        self.halt = PushButton(text="Stop", enabled=False)
        self.bar = ProgressBar(label=" ")
        self.status = Label(label=" ", value=hint)
        self.halt.changed.connect(lambda _: self._stop.set())
        self.points.changed.connect(self._redraw)
        self.min_confidence.changed.connect(self._redraw)
        self._messages.progress.connect(self._show_progress)

    def _chosen_film(self) -> Image:
        """Raises ValueError if it is no video."""
        film = self.film.value
        if film is None:
            raise ValueError("ReTracker needs a video: open a video, or add an image layer.")
        if film.ndim != 3:
            raise ValueError(
                f"{film.name}: expected frames of (y, x), got {film.ndim} axes; split it into single stacks."
            )
        return film

    def _model(self, weights: str) -> torch.nn.Module:
        if weights not in self._models:
            self._models[weights] = load(weights).to(best_device())
        return self._models[weights]

    def _launch(self, status: str, work: Callable[[], object], **handlers: Callable) -> None:
        """Work in the background; ``handlers`` are for the signals of napari's workers."""
        gc.collect()  # Qt crashes if the worker happens to collect a discarded widget
        self._stop.clear()
        self._set_running(running=True)
        self.status.value = status
        handlers["finished"] = lambda: self._set_running(running=False)
        self._worker = create_worker(work, _connect=handlers, _start_thread=False)
        self._worker.start()

    def _set_running(self, *, running: bool) -> None:
        self.halt.enabled = running

    def _halted(self) -> bool:
        """Whether somebody pressed Stop, or napari is closing."""
        return self._stop.is_set() or (self._worker is not None and self._worker.abort_requested)

    def _redraw(self) -> None:
        """Apply the threshold to the chosen result, which may just have been opened from a file."""
        film, points = self.film.value, self.points.value
        if (
            not Panel._is_drawing
            and film is not None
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
        Panel._is_drawing = True
        try:
            show_paths(self._viewer.layers, result, table, film)
        finally:
            Panel._is_drawing = False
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

    def _show_progress(self, done: int, total: int, words: str) -> None:
        self.bar.max, self.bar.value = total, done
        self.status.value = words


def layer_box(kind: type, label: str, *, nullable: bool = False) -> ComboBox:
    """A choice among the layers of one kind, which napari keeps up to date."""
    box = create_widget(annotation=kind, label=label, options={"nullable": nullable})
    assert isinstance(box, ComboBox)
    return box


def in_a_row(*buttons: Widget) -> Container:
    row = Container(widgets=buttons, layout="horizontal", labels=False, label=" ")
    row.margins = (0, 0, 0, 0)
    return row
