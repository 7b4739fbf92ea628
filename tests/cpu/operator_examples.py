"""Small arguments for every operator: points beyond the border, empty slots, slices, odd sizes."""

from collections.abc import Callable
from math import inf
from typing import Any

import torch
import torch.nn.functional as F
from torch import Tensor

from retracker.cpu import images
from retracker.models import ops as network
from retracker.stages import ops as tracker
from retracker.types import CellGrid, Estimate, FeatureLevel

GRID = CellGrid(rows=5, columns=7, stride=8.0, offset=4.0)
POINTS = ((13.3, 9.6), (40.1, 30.7), (-6.2, 3.4), (58.9, 47.5))  # in a frame of 56 x 40, and around it


class Examples:
    """The method named after an operator returns its arguments; always the same."""

    def __init__(self) -> None:
        self.generator = torch.Generator().manual_seed(0)

    def of(self, operator: Callable) -> tuple[Any, ...]:
        return getattr(self, operator.__name__)()

    def result(self, operator: Callable, returned: Any) -> Any:
        """What is compared of what an operator returned: a function is called."""
        if isinstance(returned, Estimate):
            return tuple(returned.tensors())
        return returned(Examples().normal(1, 4, 36)) if operator is network.volume_embedding else returned

    def normal(self, *shape: int) -> Tensor:
        return torch.randn(shape, generator=self.generator, dtype=torch.float32, device="cpu")

    def floats(self, values: Any) -> Tensor:
        return torch.tensor(values, dtype=torch.float32, device="cpu")

    def image(self) -> Tensor:
        return (255 * self.normal(1, 3, 5, 7).sigmoid()).byte()

    def texture(self, height: int, width: int) -> Tensor:
        """Smooth grey values, which Gauss-Newton steps can follow."""
        coarse = self.normal(1, 1, height // 6, width // 6)
        return 128 + 40 * F.interpolate(coarse, (height, width), mode="bicubic")[0, 0]

    def level(self) -> FeatureLevel:
        return FeatureLevel(
            map=self.normal(1, 20, GRID.rows, GRID.columns), stride=GRID.stride, offset=GRID.offset
        )

    # The network's operators.

    def to_unit_range(self) -> tuple:
        return (self.image(),)

    def grey_statistics(self) -> tuple:
        return (images.to_unit_range(self.image()),)

    def standardise(self) -> tuple:
        return images.to_unit_range(self.image()), self.normal(1, 1, 1, 1), self.normal(1, 1, 1, 1), 4

    def normalise(self) -> tuple:
        return self.normal(1, 20, 1, 3) * self.floats([10.0, 1.0, 0.01]), 1, 0.5

    def add_resampled(self) -> tuple:
        return self.normal(1, 32, 9, 7), self.normal(1, 32, 3, 3), 0.4, -0.3

    def average_pool(self) -> tuple:
        return self.normal(1, 3, 5, 7), 3

    def add_upsampled(self) -> tuple:
        return self.normal(1, 3, 5, 7), self.normal(1, 3, 2, 3), 3

    def relu_of_sum_with_sine(self) -> tuple:
        return self.normal(1, 3, 5, 7), 5 * self.normal(1, 3, 5, 7), self.normal(1, 3, 5, 7)

    def estimate(self) -> Estimate:
        return Estimate(
            xy=20 * self.normal(1, 4, 2), certainty=self.normal(1, 4), occlusion=self.normal(1, 4)
        )

    def motion_features(self) -> tuple:
        return self.estimate(), self.estimate(), 20 * self.normal(1, 4, 2), 4.0, 5, 8.0

    def corrected(self) -> tuple:
        return self.estimate(), self.normal(1, 4, 4), 4.0

    def probability(self) -> tuple:
        return (self.floats([[-1000, -3, 0, 0.5, 1000]]),)

    def determinant(self) -> tuple:
        return (self.normal(5, 2, 2),)

    def rotate(self) -> tuple:
        return self.normal(1, 2, 2, 3, 36)[:, :, 1], (self.normal(3, 36), self.normal(3, 36))

    def attention(self) -> tuple:
        mask = self.floats([[1, 1, 0], [1, 0, 1], [0, 0, 0]]).bool()[:, None, None]
        return self.normal(3, 2, 2, 8), self.normal(3, 2, 3, 8), self.normal(3, 2, 3, 8), mask

    def attend_to_past(self) -> tuple:
        filled = self.floats([[[1, 1, 1], [1, 0, 0], [0, 0, 0]]]).bool()
        return *self.normal(3, 1, 3, 32), *self.normal(1, 3, 2, 3, 2, 16).unbind(2), filled

    def dot_products(self) -> tuple:
        return self.normal(1, 5, 20), self.normal(1, 35, 20)

    def best_cell(self) -> tuple:
        return (2 * self.normal(1, 8, 36))[..., :-1], GRID, 2

    def best_cell_near(self) -> tuple:
        return 2 * self.normal(1, 32, 35), GRID, self.floats([8 * POINTS]), 12.0

    def best_cells_in_rings(self) -> tuple:
        return 2 * self.normal(1, 32, 35), GRID, 2 * self.floats([8 * POINTS]) - 16, 1, 2

    def sample_patches(self) -> tuple:
        return self.level(), self.floats([POINTS]), 1

    def stack_patches(self) -> tuple:
        return self.normal(1, 2, 9, 4), self.normal(1, 2, 3, 9, 4)

    def correlation(self) -> tuple:
        return self.normal(1, 4, 18, 20), self.level(), self.floats([POINTS]), 2

    def volume_embedding(self) -> tuple:
        return self.normal(2, 18, 5), 9

    def peak_features(self) -> tuple:
        return self.normal(1, 1, 3, 25) * self.floats([[3.0], [0.3], [0.01]]), 2.0, 1e-3, (0.5, 3.0)

    def with_lengths(self) -> tuple:
        return self.normal(3, 2, 21) * self.floats([[1], [0]]), self.normal(3, 2, 30)[..., :21], 1e-12

    def mapped(self) -> tuple:
        return self.normal(4, 5, 30)[..., :21], self.normal(3, 21, 32), torch.tensor([2, 0, -1, -2])

    def shift(self) -> tuple:
        moves = self.floats([[[1, 1, 0], [0, 0, 0], [1, 0, 1]]]).bool()
        return self.normal(1, 3, 3, 2, 5), self.normal(1, 3, 2, 5), moves

    # The tracker's operators.

    def luma(self) -> tuple:
        return self.image()[0], (0.2, 0.7, 0.1)

    def blur(self) -> tuple:
        return self.normal(5, 7), 0.8, 2

    def image_pyramid(self) -> tuple:
        return self.texture(21, 38).byte(), 3, 7

    def colours(self) -> Tensor:
        return (255 * self.normal(40, 56, 3).sigmoid()).byte()

    def read_circles(self) -> tuple:
        return self.colours(), self.floats(POINTS), 6 * self.normal(2, 4).abs(), self.normal(5, 2)

    def circle_changes(self) -> tuple:
        image, centres, radius, directions = self.read_circles()
        return image, self.colours(), centres, self.floats([2.5, -1.2]), radius, directions

    def stands_out(self) -> tuple:
        contrast = self.normal(2, 4, 3) * self.floats([[40], [0.1], [0], [5]])
        return 128 + 40 * self.normal(2, 4, 6, 3), 128 + 40 * self.normal(2, 4, 12, 3), contrast, 2

    def crop_cells(self) -> tuple:
        # All samples are whole numbers: halves could be rounded either way.
        return 4 * (self.colours() // 4), self.floats(POINTS).round() + 0.25, self.floats([3, 1, 5, 7]), 4

    def colour_planes(self) -> tuple:
        windows = 128 + 40 * self.normal(2, 4, 3, 5, 5)
        return (
            *windows,
            128 + 40 * self.normal(4, 3),
            F.normalize(self.normal(4, 3)),
            self.normal(4, 3).sigmoid() / 20,
        )

    def read_patches(self) -> tuple:
        offsets = self.floats(list(range(-3, 4)))
        window = tracker.PatchWindow(torch.cartesian_prod(offsets, offsets).T, self.normal(49).softmax(0))
        affine = self.floats([[1, 0], [0, 1]]) + 0.1 * self.normal(4, 2, 2)
        return self.texture(40, 56), self.floats(POINTS), affine, window

    def align_patches(self) -> tuple:
        image, xy, affine, window = self.read_patches()
        solver = 1e-4 * self.normal(4, 7, 49)  # its steps are partly within the limits, and partly not
        limits = tracker.StepLimits(shift=0.8, turn=0.2, min_gain=0.1)
        return self.normal(4, 49), solver, image, xy[[0, 1, 0, 1]], affine, window, limits, 2

    def lucas_kanade(self) -> tuple:
        solver = tracker.FlowSolver(window=16, border=18, rounds=4, shortest_step=0.03, min_texture=1.0)
        texture = self.texture(80, 124)
        texture[:, 82:] = 100  # too flat to follow
        corner = self.floats([*POINTS[:3], (68.5, 10.0), (10.0, 60.0)])
        return [texture[2:, 1:]], [texture[:-2, :-1]], corner + 8, solver

    def sample_masks(self) -> tuple:
        return self.normal(3, GRID.rows, GRID.columns), self.floats(POINTS) / GRID.stride

    def fit_affine_flow(self) -> tuple:
        support = self.normal(3, 35).sigmoid() * self.floats([[1], [1], [0]])
        start = self.normal(3, 2, 3)
        return self.normal(3, 2), self.normal(35, 2), self.normal(35, 2), support, start, (inf, 2.0), 0.05
