"""Which tracked points count as labels: settings that all widgets share, and how to tell them from those
of a person."""

from typing import TypeVar

import numpy as np
from jaxtyping import Bool, Float
from magicgui.widgets import CheckBox, Container, FloatSpinBox, Label
from psygnal import Signal

from retracker.media.labels import MIN_CONFIDENCE

BOX_OPTIONS = {
    "label": "min. confidence",
    "min": 0.0,
    "max": 1.0,
    "step": 0.05,
    "tooltip": "Tracked points that are less confident are no labels. All of ReTracker's widgets share this.",
}
CHECK_OPTIONS = {
    "text": "check by tracking back",
    "tooltip": "Lowers the confidence of points that do not return, as after a change to another paw.",
}
STEPS = 10_000  # a likelihood keeps four decimals of the confidence
MIXERS = (2**0.5, 3**0.5)  # irrational: no move by whole pixels leaves a checksum as it was

Box = TypeVar("Box", FloatSpinBox, CheckBox)


class Shared:
    """A setting of all widgets."""

    changed = Signal(object)

    def __init__(self, value: float) -> None:
        self.value = value

    def set(self, value: float) -> None:
        if value != self.value:
            self.value = value
            self.changed.emit(value)

    def show_in(self, box: Box) -> Box:
        """Let a box show and change it."""
        box.value = self.value
        box.changed.connect(self.set)
        self.changed.connect_setattr(box, "value", maxargs=1)
        return box


# Global, for a reason: napari-deeplabcut builds its tracker itself, and passes it no settings.
THRESHOLD = Shared(MIN_CONFIDENCE)  # the least confidence of a label
CHECK = Shared(value=True)  # whether tracks are tracked back


class ConfidenceThreshold(Container):
    """The shared settings alone, to be docked beside napari-deeplabcut's Tracking controls."""

    def __init__(self) -> None:
        self.min_confidence = THRESHOLD.show_in(FloatSpinBox(**BOX_OPTIONS))
        self.check = CHECK.show_in(CheckBox(**CHECK_OPTIONS))
        hint = Label(value="Applies the next time you track.", label=" ")
        super().__init__(widgets=[self.min_confidence, self.check, hint])


def to_likelihood(
    confidence: Float[np.ndarray, " R"], yx: Float[np.ndarray, "R 2"]
) -> Float[np.ndarray, " R"]:
    """The confidence as DeepLabCut's ``likelihood``: below 1, and ending in a checksum of the position.

    It is the only number that napari-deeplabcut carries through a merge, and it stays as it is when a point
    is dragged. The checksum then no longer fits, which tells a corrected point from a tracked one.
    """
    steps = np.floor(confidence.astype(float) * STEPS).clip(max=STEPS - 1)
    checksum = 0.25 + 0.5 * ((yx * MIXERS).sum(-1) % 1)  # clear of both neighbouring steps
    return (steps + checksum) / STEPS


def is_tracked(likelihood: Float[np.ndarray, " R"], yx: Float[np.ndarray, "R 2"]) -> Bool[np.ndarray, " R"]:
    """Which points lie where ReTracker put them."""
    return np.abs(to_likelihood(likelihood, yx) - likelihood) < 1e-8 / STEPS
