"""Which backend runs a model."""

from retracker.backends.base import Backend
from retracker.backends.cpu import CpuBackend
from retracker.backends.gpu import GpuBackend
from retracker.devices import net_device
from retracker.stages.tracker import ReTracker


def backend_for(model: ReTracker) -> Backend:
    """The backend of the model's device. After changing or moving the model, ask for a new one."""
    return CpuBackend(model) if net_device(model).type == "cpu" else GpuBackend(model)
