"""The widgets open in a real window, where Mesa draws."""

import os
import shutil
import subprocess
import sys

import pytest

pytest.importorskip("napari")

SCRIPT = """
import os, napari, numpy
viewer = napari.Viewer()
viewer.add_image(numpy.zeros((5, 64, 64), numpy.uint8))
viewer.screenshot()
for widget in ("Learn points", "Open labels"):
    viewer.window.add_plugin_dock_widget("retracker", widget)
os._exit(0)
"""


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("xvfb-run") is None, reason="needs xvfb")
def test_opening_a_widget_does_not_kill_napari(tmp_path):
    variables = os.environ | {"QT_QPA_PLATFORM": "xcb", "NAPARI_CONFIG": str(tmp_path / "settings.yaml")}
    words = ["xvfb-run", "-a", "-s", "-screen 0 1280x800x24", sys.executable, "-c", SCRIPT]
    done = subprocess.run(words, env=variables, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
