"""Attributes such as ``net.visible_threshold``, which read and write one setting of ``net.tracking``."""

from dataclasses import replace
from typing import Any

from retracker.tracking.config import SHORTHANDS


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
