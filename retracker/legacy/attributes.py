"""The attributes by which earlier releases knew a tracker's settings, and what their pickles lack."""

from dataclasses import replace
from typing import Any

from torch import nn

from retracker.stages.config import SHORTHANDS, TrackingConfig


class Shorthand:
    """An attribute of the network that stands for one setting of its ``tracking``."""

    def __set_name__(self, _: type, name: str) -> None:
        self.stage, self.setting = SHORTHANDS[name].split(".")

    def __get__(self, net: Any, _: type | None = None) -> Any:
        return self if net is None else getattr(getattr(net.tracking, self.stage), self.setting)

    def __set__(self, net: Any, value: Any) -> None:
        plain = bool(value) if isinstance(self.__get__(net), bool) else float(value)  # not NumPy's
        stage = replace(getattr(net.tracking, self.stage), **{self.setting: plain})
        net.tracking = replace(net.tracking, **{self.stage: stage})


class OlderAttributes(nn.Module):
    """A base of ``ReTracker``."""

    visible_threshold: Any = Shorthand()
    follow_patches = Shorthand()
    motion_layers = Shorthand()
    match_confidence = 0.0  # in a network that version 0.2 pickled
    fast_cpu: bool

    @property
    def int8(self) -> bool:
        """The name of ``fast_cpu`` in version 0.2."""
        return self.fast_cpu

    @int8.setter
    def int8(self, value: bool) -> None:
        self.fast_cpu = value

    def __setstate__(self, state: dict[str, Any]) -> None:
        """A network that version 0.2 pickled has plain attributes for ``tracking``, and fewer parts."""
        super().__setstate__(state)
        for name in ("verifier", "steerer", "spotter", "lookout"):
            setattr(self, name, getattr(self, name, None))
        if "_tracking" not in state:
            self.tracking = TrackingConfig()
            for name in (*SHORTHANDS, "int8"):
                setattr(self, name, vars(self).pop(name, False))
