"""What the steerer learns, by ridge regression: the features of points at one angle from those at another."""

import torch
from jaxtyping import Float
from torch import Tensor

RIDGE = 0.01  # of the features' mean energy; it pulls towards zero


def cyclic_products(cells: Float[Tensor, "A N C"]) -> Float[Tensor, "A C C"]:
    """For each difference of angles, the sum of the outer products of all features that differ by it."""
    return torch.stack(
        [cells.flatten(0, 1).T @ cells.roll(-step, 0).flatten(0, 1) for step in range(len(cells))]
    )


def least_squares_maps(products: Float[Tensor, "A C C"]) -> Float[Tensor, "A-1 C C"]:
    """The map of each angle but the first, from the ``cyclic_products`` of any number of points."""
    ridge = RIDGE * products[0].diagonal().mean() * torch.eye(products.shape[-1])
    return torch.linalg.solve(products[0] + ridge, products[1:])
