"""A film and a net for the plugin, and Qt without a window."""

import os

import pytest

from retracker.checkpoint import load

os.environ.setdefault("QT_QPA_PLATFORM", "offscreen")


@pytest.fixture(scope="session")
def application():
    widgets = pytest.importorskip("qtpy.QtWidgets")
    return widgets.QApplication.instance() or widgets.QApplication([])


@pytest.fixture(scope="module")
def model():
    net = load("tiny")
    net.image_size = 64
    return net


@pytest.fixture
def film(batch):
    """A clip of 5 frames, 64 x 64, as napari has it: (T, H, W, 3)."""
    return batch.video[0].permute(0, 2, 3, 1).numpy()
