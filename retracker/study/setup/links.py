"""What a video stores of its setup: which one it is, and where it lies."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from retracker.study.setup.backgrounds import Part
from retracker.study.setup.placements import UNPLACED, Finding, Placement
from retracker.study.setup.placer import Placer, basis_of
from retracker.study.setup.setups import (
    Setup,
    by_size,
    holds,
    is_in_pixels,
    is_matched,
    is_shared,
    placed_setup,
    with_pixel_aspect,
)

WAITING, REPAIRED, RESIZED = "waiting", "repaired", "resized"  # the states of a link besides its finding


@dataclass(frozen=True)
class SetupLink:
    """Methods take the setup that ``key`` stands for."""

    key: str = ""  # among the setups of its project; empty: the video has none
    found: Placement | None = None
    repair: Placement | None = None  # where the user has put it, or confirmed it

    @staticmethod
    def from_json(entries: Mapping[str, Any]) -> SetupLink:
        found, repair = (entries[name] for name in ("found", "repair"))
        return SetupLink(
            str(entries["key"]),
            None if found is None else Placement.from_json(found),
            None if repair is None else Placement.from_json(repair),
        )

    def to_json(self) -> dict[str, Any]:
        found, repair = (one and one.to_json() for one in (self.found, self.repair))
        return {"key": self.key, "found": found, "repair": repair}

    def placement(self, setup: Setup, height: int | None) -> Placement:
        """``height`` is that of the video's frames."""
        return self.repair or (self.found if is_matched(setup) else None) or by_size(setup, height)

    def in_video(self, setup: Setup, height: int | None, pixel_aspect: float) -> Setup:
        """Give the setup in the video's own pixels. It always has a scale, if only one in pixels."""
        setup = with_pixel_aspect(setup, pixel_aspect)
        return placed_setup(setup, self.placement(setup, height), pixel_aspect)

    def holds(self, setup: Setup) -> bool:
        """Tell whether the video gets the numbers that depend on its setup."""
        is_found = is_matched(setup) and self.repair is None
        return not (is_found and self.found) or holds(setup, self.found.finding)

    def state(self, setup: Setup) -> str:
        """Say in a word what the user is to be told of it; empty if nothing."""
        if self.repair is not None and is_in_pixels(setup):
            return REPAIRED
        if not is_matched(setup):
            return ""
        if self.found is None:
            return "" if setup.video_height is None else WAITING
        if self.found.finding is Finding.UNMOVED:
            return "" if self.found.box.zoom == 1 else RESIZED
        return self.found.finding

    def is_due(self, setup: Setup, part: Part) -> bool:
        """Tell whether it can be placed, and has not been since its shapes or its frames have changed."""
        if not is_matched(setup) or self.repair is not None:
            return False
        if setup.background is None and (is_shared(setup) or (self.found and self.found.finding in UNPLACED)):
            return False  # an older project's, or a video's own copy of one that could not be placed
        return self.found is None or self.found.basis != basis_of(setup, part)

    def placed(self, setup: Setup, video: Path, pixel_aspect: float, part: Part, placer: Placer) -> SetupLink:
        """Raises ValueError or OSError if the video is needed, and cannot be read."""
        if not self.is_due(setup, part):
            return self
        return replace(self, found=placer.place(setup, video, pixel_aspect, part))
