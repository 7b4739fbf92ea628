"""Which tracked points count as labels: settings that all widgets share."""

from typing import TypeVar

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
