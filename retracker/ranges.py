"""The kinds of number that a setting can be."""

from math import inf
from typing import Annotated

# The lowest and the highest value that a setting may have.
Probability = Annotated[float, 0, 1]
NCC = Annotated[float, -1, 1]
Amount = Annotated[float, 0, inf]
Scale = Annotated[float, 0.01, inf]
Count = Annotated[int, 1, 1000]
