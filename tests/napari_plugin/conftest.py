"""A film and a net for the plugin, and Qt without a window."""

import os

import pytest

from retracker.checkpoint import load

os.environ.setdefault("QT_QPA_PLATFORM", "offscreen")


@pytest.fixture(scope="session")
def application():
    widgets = pytest.importorskip("qtpy.QtWidgets")
    return widgets.QApplication.instance() or widgets.QApplication([])


@pytest.fixture(scope="module", autouse=True)
def _users_data(tmp_path_factory):
    """The widget keeps its detectors there."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_DATA_HOME", str(tmp_path_factory.mktemp("data")))
        yield


@pytest.fixture(scope="module")
def model():
    net = load("tiny")
    net.image_size = 64
    return net


@pytest.fixture
def film(batch):
    """A clip of 5 frames, 64 x 64, as napari has it: (T, H, W, 3)."""
    return batch.video[0].permute(0, 2, 3, 1).numpy()


@pytest.fixture
def threshold(application):  # noqa: ARG001 -- its module needs Qt
    """The confidence that all widgets share: 0 to begin with, and as before afterwards."""
    shared = pytest.importorskip("retracker.napari.confidence").THRESHOLD
    before = shared.value
    shared.set(0.0)
    yield shared
    shared.set(before)
