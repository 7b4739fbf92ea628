"""What a user does in napari's window: open a video and its labels, learn, detect, and save the result.

Arguments: a folder with ``clip.mp4`` and ``labels.csv``, and overrides of the learning. ReTracker is loaded
by napari alone, after Mesa has drawn: only in that order does loading triton endanger the process.
"""

import os
import sys
import time
from pathlib import Path

import napari
from qtpy.QtWidgets import QApplication

folder, overrides = Path(sys.argv[1]), sys.argv[2:]
viewer = napari.Viewer()
viewer.window.resize(1280, 800)
viewer.open(folder / "clip.mp4", plugin="retracker")
viewer.screenshot(flash=False)


def opened(name):
    return viewer.window.add_plugin_dock_widget("retracker", name)


def press_and_wait(button):
    button.native.click()
    while learning.halt.enabled:
        QApplication.processEvents()
        time.sleep(0.05)
    sys.stderr.write(f"{button.text}: {learning.status.value}\n{learning.notes.native.toPlainText()}\n")


_, learning = opened("Learn points")
learning.overrides = overrides
for name in ("Track points", "Save labelled frames for DeepLabCut", "Confidence threshold"):
    opened(name)[0].hide()
dock, opening = opened("Open labels")
opening.file.value = folder / "labels.csv"
opening.call_button.native.click()
dock.hide()

press_and_wait(learning.learn_button)
press_and_wait(learning.detect_button)
viewer.layers["clip detected"].save(str(folder / "detected.csv"))
QApplication.processEvents()
viewer.screenshot(str(folder / "window.png"), canvas_only=False, flash=False)
os._exit(0)  # closing takes seconds, and is napari's matter
