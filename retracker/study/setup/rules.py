"""The rules that a setup may state: when the trial is, what counts as rest, and what the animals are."""

from collections.abc import Iterable
from dataclasses import dataclass
from math import inf
from numbers import Integral, Real
from unicodedata import normalize


@dataclass(frozen=True, kw_only=True)
class Trial:
    """The part of each video that is measured.

    Attributes:
        start_s: The time in the video at which it begins. By default, it begins with the first second in
            which an animal is seen in the arena without a break.
        duration_s: How long it lasts. By default, it ends with the video.
    """

    start_s: float | int | None = None
    duration_s: float | int | None = None

    def __post_init__(self) -> None:
        if self.start_s is not None and not (_is_number(self.start_s) and 0 <= self.start_s < inf):
            raise ValueError(f"trial: expected a start of 0 seconds or later, got {self.start_s!r}")
        if self.duration_s is not None and not (_is_number(self.duration_s) and 0 < self.duration_s < inf):
            raise ValueError(f"trial: expected a duration of more than 0 seconds, got {self.duration_s!r}")


@dataclass(frozen=True, kw_only=True)
class Rest:
    """When an animal is at rest.

    Attributes:
        speed: It is slower than this, in the unit of the scale per second.
        duration_s: It stays so for at least this long.
    """

    speed: float | int
    duration_s: float | int

    def __post_init__(self) -> None:
        if not (_is_number(self.speed) and 0 < self.speed < inf):
            raise ValueError(f"rest: expected a speed of more than 0, got {self.speed!r}")
        if not (_is_number(self.duration_s) and 0 <= self.duration_s < inf):
            raise ValueError(f"rest: expected a duration of 0 seconds or more, got {self.duration_s!r}")


def checked_confidence(cut_off: float | int) -> float:
    if not (_is_number(cut_off) and 0 <= cut_off <= 1):
        raise ValueError(f"min_confidence: expected a number from 0 to 1, got {cut_off!r}")
    return float(cut_off)


def checked_parts(names: Iterable[str], entry: str) -> tuple[str, ...]:
    """Give each of some body parts once, in the spelling by which the table knows it."""
    given = list(names)
    if isinstance(names, str) or not all(isinstance(name, str) and name for name in given):
        raise ValueError(f"{entry}: expected a list of the names of points, got {names!r:.60}")
    return tuple(dict.fromkeys(normalize("NFC", name) for name in given))


def checked_num_animals(count: object) -> int:
    if not (isinstance(count, Integral) and _is_number(count) and int(count) > 0):
        raise ValueError(f"num_animals: expected a whole number of 1 or more, got {count!r}")
    return int(count)


def check_switch(value: object, entry: str) -> None:
    if not isinstance(value, bool | None):
        raise ValueError(f"{entry}: expected True or False, got {value!r:.40}")


def _is_number(value: object) -> bool:
    return isinstance(value, Real) and not isinstance(value, bool)
