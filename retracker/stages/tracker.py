"""``ReTracker``: the network, with the nets and the settings of the stages around it."""

from collections.abc import Mapping
from copy import copy, replace
from math import inf
from types import MethodType
from typing import Any

from torch import nn

from retracker.models.backbones.backbone import Backbone
from retracker.models.coarse import CoarseMatcher
from retracker.models.memory import Memory
from retracker.models.network import COMPILED, Choice, Network
from retracker.models.refiner import Refiner
from retracker.models.settings import RedetectionConfig
from retracker.stages.config import NEEDS, TrackingConfig
from retracker.stages.lookout.net import Lookout
from retracker.stages.returns.gate import Gate
from retracker.stages.small_objects.spotter import Spotter
from retracker.stages.turning.steerer import Steerer
from retracker.stages.verifier.net import Verifier

FITTED_PARTS = ("verifier", "steerer", "spotter", "lookout", "gate")  # optional; fitted after the network


class ReTracker(Network):
    """What ``retracker.load`` returns and ``pipeline.py`` runs. Its ``forward`` is the network's alone."""

    config: dict[str, Any]  # what rebuilds a net that was loaded from a file
    independent_points = Network.independent_points  # a subclass has to say it again
    # Whether a point's result is the same to the bit however many are computed with it, as with the CPU's
    # kernels. A matrix product that a researcher writes into the model is not noticed, and rounds otherwise.
    rows_are_independent = False
    is_frozen = False  # whether it is compiled for tracking alone, for which a GPU fuses all stages
    _tracking = TrackingConfig()

    def __init__(  # noqa: PLR0913 -- its parts and their numbers
        self,
        backbone: Backbone,
        descriptor: nn.Module,
        coarse: CoarseMatcher,
        memory: Memory,
        refiner: Refiner,
        choice: nn.Module,
        image_size: int,
        visible_threshold: float,
        detach_after: int,
        confidence_scale: float | int = 1.0,
        confidence_shift: float | int = 0.0,
        match_threshold: float = 0.2,
        most_enlarged: float | int | None = None,
        verifier: Verifier | None = None,
        fast_cpu: bool = False,
        tracking: Mapping[str, Any] | None = None,  # settings of ``config.py``, by stage
        steerer: Steerer | None = None,
        spotter: Spotter | None = None,
        lookout: Lookout | None = None,
        match_confidence: float = 0.0,
        gate: Gate | None = None,
    ) -> None:
        layers = backbone, descriptor, coarse, memory, refiner, choice
        super().__init__(*layers, visible_threshold, detach_after, confidence_scale, confidence_shift)
        # The pipeline calls these five, and the network's training leaves them as they are.
        self.verifier = verifier
        self.steerer = steerer
        self.spotter = spotter
        self.lookout = lookout
        self.gate = gate
        self.image_size = image_size
        self.most_enlarged = most_enlarged
        self.fast_cpu = fast_cpu  # on x86 CPUs, track with the backend of ``retracker/cpu/``
        # It may be lower than the visible threshold: matches are verified in both directions and by geometry.
        self.match_threshold = match_threshold
        self.match_confidence = match_confidence  # that a match needs, too, unless it is checked both ways
        self.tracking = self.tracking.override(tracking)
        check_sizes(self)

    @property
    def tracking(self) -> TrackingConfig:
        """The thresholds with which these weights track, unless a caller overrides them."""
        return self._tracking

    @tracking.setter
    def tracking(self, config: TrackingConfig) -> None:
        self._tracking = config
        if isinstance(self.choice, Choice):
            self.choice.redetection = config.redetection

    @property
    def visible_threshold(self) -> float:
        """The network's threshold is the setting ``visibility.threshold``."""
        return self.tracking.visibility.threshold

    @visible_threshold.setter
    def visible_threshold(self, threshold: float) -> None:
        visibility = replace(self.tracking.visibility, threshold=float(threshold))  # not NumPy's
        self.tracking = replace(self.tracking, visibility=visibility)

    @property
    def redetection(self) -> RedetectionConfig:
        return self.tracking.redetection

    def with_tracking(self, config: TrackingConfig) -> ReTracker:
        """This network with other thresholds. It shares the weights, and leaves this one as it is."""
        if config == self.tracking:
            return self
        net = copy(self)
        net._modules = self._modules | {"choice": copy(self.choice)}
        net.tracking = config
        for name, method in vars(self).items():
            if isinstance(method, MethodType) and method.__self__ is self:  # compiled
                setattr(net, name, MethodType(method.__func__, net))
        return net

    def compile(self, frozen: bool = False, **options: Any) -> None:
        super().compile(frozen, **options)
        self.is_frozen = frozen

    def uncompiled(self) -> ReTracker:
        """This network for a short trial, whose size would take minutes to compile. It shares the weights."""
        net = copy(self)
        for name in COMPILED:
            vars(net).pop(name, None)
        net.compiled = net.is_frozen = False
        return net


def missing_stages(net: ReTracker) -> list[str]:
    """The stages that every training gives a net, and for which these weights have none."""
    nets = {"turning": net.steerer, "spots": net.spotter, "verifier": net.verifier}
    return [stage for stage, part in nets.items() if part is None]


def silenced_stages(net: ReTracker, config: TrackingConfig) -> list[str]:
    """The stages that these weights use, and that ``config`` leaves enabled but without what they need."""
    lacking = missing_stages(net) + ["returns"] * (net.gate is None)
    used = (stage for stage in NEEDS if net.tracking.is_on(stage) and stage not in lacking)
    return [stage for stage in used if getattr(config, stage).enabled and not config.is_on(stage)]


def check_sizes(net: ReTracker) -> None:
    """Raise ValueError, naming the key, where a size is no number."""
    factor = 1 if net.most_enlarged is None else net.most_enlarged
    for value, expected in (
        (net.image_size, "image_size: expected a number of px, 1 or more"),
        (factor, "most_enlarged: expected a factor of 1 or more, or null"),
    ):
        number = isinstance(value, (float, int)) and not isinstance(value, bool)
        if not (number and 1 <= value < inf):
            raise ValueError(f"{expected}, got {value!r}")
