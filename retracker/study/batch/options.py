"""What a batch is asked to do. Each field is the option of ``retracker track`` that has its name."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:  # the parser imports this module, and reports typos before torch is loaded
    from torch import Tensor

DEFAULT_GRID = 20  # points a side
DEFAULT_SPACING = 8  # px


@dataclass(frozen=True, kw_only=True)
class TrackOptions:
    """Results are known by a hash of the fields that are set, so their names and defaults must stay."""

    video: Sequence[str] = ()

    # The points.
    queries: Path | None = None
    rows_of: tuple[str, ...] = ()  # no option: what the column video of that table calls the present video
    points: str | None = None
    grid: int | None = None
    dense: int | None = None
    cover: int | None = None
    mask: Path | None = None
    spacing: int | None = None
    mask_points: int | None = None
    grid_frame: int | tuple[int, ...] | None = None
    names: str | None = None
    min_distance: float | None = None

    # For a detector.
    keyframes: Path | None = None
    given_keyframes: "Tensor | None" = None  # rows (point, t, x, y), which the browser app gives
    animals: int | None = None
    every_frame: bool = False
    stills: bool = False

    # The frames.
    start: int = 0
    end: int | None = None
    stride: int = 1
    max_frames: int | None = None
    fps: float | None = None

    # The tracker.
    ckpt: str = "tiny"
    backward: bool = False
    check: bool = False
    image_size: int | None = None
    max_size: int | None = None
    dino_every: int | None = None
    subpixel: bool = True
    visible_threshold: float | None = None

    # The machine.
    device: str = "auto"
    precision: str = "fp32"
    compile: bool = False
    points_per_chunk: int | None = None
    group_size: int | None = None
    jobs: int | None = None
    part: tuple[int, int] | None = None

    # The files.
    out: Path = Path(".")
    save: str = "npz,mp4"
    min_confidence: float | None = None
    scenes: bool = False

    # What is measured for them.
    scale: str | None = None
    origin: str | None = None
    x_axis: str | None = None
    flip_y: bool = False
    smoothing: int | None = None
    angle: list[str] = field(default_factory=list)
    fixed: list[str] = field(default_factory=list)

    @property
    def inputs(self) -> list[Path]:
        """The user's files that the run reads, besides its videos."""
        return [path for path in (self.queries, self.keyframes, self.mask) if path is not None]
