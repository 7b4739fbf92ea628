"""Which tracked points count as labels: settings that all widgets share."""

from typing import Any

from magicgui.widgets import CheckBox, Container, FloatSpinBox, Label, Widget
from magicgui.widgets.bases import ValueWidget
from psygnal import Signal

from retracker.media.labels import MIN_CONFIDENCE

BOX_OPTIONS: dict[str, Any] = {
    "label": "min. confidence",
    "min": 0.0,
    "max": 1.0,
    "step": 0.05,
    "tooltip": "Tracked points that are less confident are no labels. All of ReTracker's widgets share this.",
}
ABOUT_CHECK = "Lowers the confidence of points that do not return, as after a change to another paw."


class Shared[Value]:
    """A setting of all widgets."""

    changed = Signal(object)

    def __init__(self, value: Value) -> None:
        self.value = value

    def set(self, value: Value) -> None:
        if value != self.value:
            self.value = value
            self.changed.emit(value)

    def show_in(self, box: ValueWidget[Value]) -> ValueWidget[Value]:
        """Let a box show and change it."""
        box.value = self.value
        box.changed.connect(self.set)
        self.changed.connect_setattr(box, "value", maxargs=1)
        return box


# Global, for a reason: napari-deeplabcut builds its tracker itself, and passes it no settings.
THRESHOLD = Shared(MIN_CONFIDENCE)  # the least confidence of a label
CHECK = Shared(value=True)  # whether tracks are tracked back


def threshold_box() -> ValueWidget[float]:
    return THRESHOLD.show_in(FloatSpinBox(**BOX_OPTIONS))


def check_box() -> ValueWidget[bool]:
    return CHECK.show_in(CheckBox(text="check by tracking back", tooltip=ABOUT_CHECK))


class ConfidenceThreshold(Container[Widget]):
    """The shared settings alone, to be docked beside napari-deeplabcut's Tracking controls."""

    def __init__(self) -> None:
        self.min_confidence = threshold_box()
        self.check = check_box()
        hint = Label(value="Applies the next time you track.", label=" ")
        super().__init__(widgets=[self.min_confidence, self.check, hint])
