"""Photographs under random homographies and illumination changes: rendered, so the ground truth is exact."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import PurePath

import cv2
import numpy as np
import torch
from jaxtyping import Float32, Float64, UInt8
from torch import Tensor

from retracker.benchmarks.homography import HomographyProtocol, PlaneBenchmark, PlanePair
from retracker.data.appearance import gamma_table
from retracker.data.warped_images import Photographs, PictureFolder, Warping, homographies, path
from retracker.geometry.homography import affine, for_indices, transform
from retracker.media.image import as_video

SEED = 30_000_000  # no pair of training is drawn from it
QUICK_PAIRS = 2  # of each photograph and group
FINER = 4  # supersampling factor; with less, edges alias
LARGEST = 2  # times a view's size: larger photographs are reduced to it, or samples would lie too far apart
ATTEMPTS = 200  # views drawn until both show enough
PROBES = 16  # points per side of the grid that measures it
ON_PHOTOGRAPH = 0.85  # of each view; the rest shows the photograph mirrored at its border
OVERLAP = 0.35  # at least this share of each view is in the other one


@dataclass(frozen=True, kw_only=True)
class Light:
    """Limits of a view's photometric distortion."""

    brightness: float | int  # by a factor between 1 - and 1 +
    slope: float | int  # likewise, growing over the view in some direction, zero in its middle
    tint: float | int  # likewise, of each colour on its own
    gamma: float | int  # between 1 / (1 + gamma) and 1 + gamma
    noise: float | int  # standard deviation, grey levels


@dataclass(frozen=True, kw_only=True)
class Change:
    """Limits of the geometric and photometric distortion, drawn independently for both views."""

    warping: Warping
    light: Light

    def __post_init__(self) -> None:
        if self.warping.bend != 0:
            raise ValueError(f"a bent photograph has no homography: expected bend 0, got {self.warping.bend}")


class PhotoHomographies(PlaneBenchmark):
    """``pairs`` of each photograph in each group of ``changes``; views have ``size`` (width, height).

    ``folder`` None: scikit-image's photographs that are not used in training; else every image below it.
    """

    def __init__(
        self,
        name: str,
        folder: str | None,
        size: Sequence[int],
        changes: Mapping[str, Change],
        pairs: int,
        protocol: HomographyProtocol,
        *,
        quick: bool,
    ) -> None:
        if len(size) != 2 or min(size) < 1 or pairs < 1 or not changes:
            raise ValueError(
                f"{name}: expected a size (width, height) in px, at least one pair and one group of changes, "
                f"got {list(size)}, {pairs} and {list(changes)}"
            )
        super().__init__(name, name, protocol)
        self.view_size, self.changes = (size[1], size[0]), changes
        self.photographs = Photographs(held_out=True) if folder is None else PictureFolder(folder)
        photos, numbers = range(len(self.photographs)), range(QUICK_PAIRS if quick else pairs)
        self.numbers = [(group, photo, n) for group in changes for photo in photos for n in numbers]
        self.items = [f"{group}/{self.photographs.name(photo)}/{n}" for group, photo, n in self.numbers]
        self.groups = [group for group, _, _ in self.numbers]
        self.title += ", first few pairs" if quick else ""
        self.protocol |= {
            "photographs": f"{len(self.photographs)} of {PurePath(folder or 'scikit-image').name}",
            "views": f"{size[0]} x {size[1]} px",
            "pairs": len(self.items),
        }

    def read(self, index: int) -> PlanePair:
        group, photo, number = self.numbers[index]
        rng = np.random.default_rng([SEED, list(self.changes).index(group), photo, number])
        plane: np.ndarray = self.photographs.read(photo).astype(np.float32)
        change = self.changes[group]
        height, width = plane.shape[:2]
        factor = LARGEST * max(self.view_size[0] / height, self.view_size[1] / width)
        if factor < 1:
            smaller = (round(width * factor), round(height * factor))
            plane = cv2.resize(plane, smaller, interpolation=cv2.INTER_AREA)
        views = draw_views(plane.shape[:2], self.view_size, change.warping, rng)
        image0, image1 = (
            relight(render_view(plane, view, self.view_size), change.light, rng) for view in views
        )
        matrix, name = torch.linalg.inv(views[1]) @ views[0], f"{self.name}/{self.items[index]}"
        return PlanePair(images=(image0, image1), homography=matrix / matrix[2, 2], name=name)


def draw_views(
    photograph: tuple[int, int], size: tuple[int, int], warping: Warping, rng: np.random.Generator
) -> Float64[Tensor, "2 3 3"]:
    """From raster px of two views to those of the photograph; both sizes are (height, width).

    Raises ValueError if no two views that show the photograph and each other can be found.
    """
    frame, whole = (torch.tensor([w, h], dtype=torch.float64) for h, w in (size, photograph))
    side = frame.prod().sqrt()  # of a square as large as a view: what amounts of warping are relative to
    eye, middle = torch.eye(2, dtype=torch.float64), torch.full((2,), 0.5, dtype=torch.float64)
    to_unit = affine(eye / side, frame / 2, middle)
    for _ in range(ATTEMPTS):
        enlarged = (whole / frame).min() / warping.zoom ** rng.uniform(0, 1)  # photograph px by view px
        to_photograph = affine(eye * side * enlarged, torch.zeros_like(middle), whole / 2)
        views = to_photograph @ homographies(path(2, 7, rng), warping) @ to_unit
        between = torch.linalg.inv(views.flip(0)) @ views
        if (
            _share_inside(views, whole, frame) >= ON_PHOTOGRAPH
            and _share_inside(between, frame, frame) >= OVERLAP
        ):
            return views
    raise ValueError(f"no two views of a photograph show it and each other under {warping}: warp it less")


def _share_inside(
    matrices: Float64[Tensor, "2 3 3"], target: Float64[Tensor, "2"], frame: Float64[Tensor, "2"]
) -> float:
    """The smaller share of ``frame`` that two homographies take into ``target``; both are (width, height)."""
    steps = (torch.arange(PROBES, dtype=torch.float64) + 0.5) / PROBES
    moved, ahead = transform(matrices, torch.cartesian_prod(steps, steps) * frame)
    inside = ahead & (moved >= 0).all(-1) & (moved <= target).all(-1)
    return float(inside.double().mean(-1).min())


def render_view(
    photograph: Float32[np.ndarray, "H W 3"],
    view: Float64[Tensor, "3 3"],
    size: tuple[int, int],
    finer: int = FINER,
) -> Float32[np.ndarray, "h w 3"]:
    """What a view of (height, width) shows, in grey levels: each pixel is the mean over its area."""
    height, width = size
    step = torch.tensor([1 / finer, 1 / finer, 1.0], dtype=torch.float64).diag()
    samples = cv2.warpPerspective(
        photograph,
        for_indices(view @ step).numpy(),
        (finer * width, finer * height),
        flags=cv2.INTER_LANCZOS4 | cv2.WARP_INVERSE_MAP,
        borderMode=cv2.BORDER_REFLECT,
    )
    return cv2.resize(samples, (width, height), interpolation=cv2.INTER_AREA)


def relight(
    view: Float32[np.ndarray, "h w 3"], light: Light, rng: np.random.Generator
) -> UInt8[Tensor, "3 h w"]:
    """Apply random gain, shading, tint, noise and gamma."""
    height, width = view.shape[:2]
    brightness, slope, gamma, *tint = rng.uniform(-1, 1, 6)
    turn = rng.uniform(0, 2 * np.pi)
    y, x = np.mgrid[:height, :width].astype(np.float32) / [[[height]], [[width]]] * 2 - 1
    gradient = 1 + slope * light.slope * (x * np.cos(turn) + y * np.sin(turn))
    gain = (1 + brightness * light.brightness) * (1 + light.tint * np.array(tint))
    levels = view * gain * gradient[..., None] + rng.normal(0, light.noise, view.shape)
    image = cv2.LUT(levels.round().clip(0, 255).astype(np.uint8), gamma_table((1 + light.gamma) ** gamma))
    return as_video([image])[0]
