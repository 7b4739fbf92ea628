"""ReTracker in napari, and in the list of trackers of napari-deeplabcut."""

import importlib
import os
import sys
from contextlib import suppress
from typing import Any


def _join_deeplabcut(manager: Any, activated: set[str]) -> None:
    """Enter ReTracker into napari-deeplabcut's list of trackers, just before its first widget opens."""
    if "napari-deeplabcut" in activated and not manager.is_disabled("retracker"):
        importlib.import_module("retracker.napari.deeplabcut")


def _watch_predictions(manager: Any, activated: set[str]) -> None:
    """Begin before napari-deeplabcut opens its first file, whose points may be dragged at once."""
    if activated & {"retracker", "napari-deeplabcut"} and not manager.is_disabled("retracker"):
        viewer = importlib.import_module("napari").current_viewer()
        if viewer is not None:
            importlib.import_module("retracker.napari.predictions").watch(viewer.layers)


def _load_triton(activated: set[str]) -> None:
    """Load PyTorch's triton with its own LLVM, just before our first widget opens.

    PyTorch imports it sooner or later. It would then take the LLVM with which Mesa draws napari's window,
    and the process would die.
    """
    if sys.platform != "linux":
        return
    if not activated & {"retracker", "napari-deeplabcut"} or not hasattr(os, "RTLD_DEEPBIND"):
        return
    flags = sys.getdlopenflags()
    sys.setdlopenflags(flags | os.RTLD_DEEPBIND)
    try:
        with suppress(ImportError):  # PyTorch for the CPU has none
            importlib.import_module("triton")
    finally:
        sys.setdlopenflags(flags)


# Work at import, for a reason: napari's list of plugins, npe2, imports this package when it looks for the
# manifest folder inside it, each time napari starts. No other code of ours runs before a user asks for it.
if "npe2" in sys.modules:
    _manager = sys.modules["npe2"].PluginManager.instance()
    _manager.events.activation_changed.connect(lambda activated, _: _load_triton(activated))
    _manager.events.activation_changed.connect(lambda activated, _: _join_deeplabcut(_manager, activated))
    _manager.events.activation_changed.connect(lambda activated, _: _watch_predictions(_manager, activated))
