"""Disjoint seeds for training and validation, and the random numbers that scenes are drawn with."""

from collections.abc import Sequence

import torch
from jaxtyping import Float
from torch import Tensor

RESERVED = 1 << 32  # seeds below are for validation and tests; training's are hashed to above


def training_seed(stream: int, index: int) -> int:
    """The seed of the ``index``-th clip of training stream ``stream``: never below ``RESERVED``."""
    if index < 0:
        raise ValueError(f"a training clip's index must be at least 0, got {index}")
    return RESERVED + mix_seeds(stream, index) % (2**62 - RESERVED)


class SeededRandom:
    """Random numbers from one or several seeds, always drawn on the CPU."""

    def __init__(self, *seeds: int) -> None:
        self.generator = torch.Generator().manual_seed(mix_seeds(*seeds))

    def uniform(self, low: float | int, high: float | int) -> float:
        return low + (high - low) * torch.rand((), generator=self.generator).item()

    def uniforms(self, count: int, low: float | int, high: float | int) -> Float[Tensor, " N"]:
        return low + (high - low) * torch.rand(count, generator=self.generator)

    def integer(self, low: int, high: int) -> int:
        """A whole number from ``low`` to ``high``, both included."""
        return int(torch.randint(low, high + 1, (), generator=self.generator))

    def chance(self, probability: float) -> bool:
        return self.uniform(0.0, 1.0) < probability

    def sign(self) -> float:
        return 1.0 if self.chance(0.5) else -1.0

    def pick[Choice](self, choices: Sequence[Choice]) -> Choice:
        return choices[self.integer(0, len(choices) - 1)]


def mix_seeds(*seeds: int) -> int:
    """One well-spread 63-bit seed from several whole numbers (splitmix64, chained)."""
    state = 0
    for seed in seeds:
        state = (state ^ (seed & 0xFFFFFFFFFFFFFFFF)) + 0x9E3779B97F4A7C15 & 0xFFFFFFFFFFFFFFFF
        state = (state ^ (state >> 30)) * 0xBF58476D1CE4E5B9 & 0xFFFFFFFFFFFFFFFF
        state = (state ^ (state >> 27)) * 0x94D049BB133111EB & 0xFFFFFFFFFFFFFFFF
        state ^= state >> 31
    return state >> 1
