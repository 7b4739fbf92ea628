"""What labels say of their points beside where they are, on its way into a result."""

from collections.abc import Sequence
from dataclasses import replace
from typing import NamedTuple

from jaxtyping import Float
from torch import Tensor

from retracker.media.labels.individuals import joined_points, parts_of
from retracker.media.labels.queries import Labels
from retracker.media.labels.records import Edges
from retracker.tracking.keyframes import Keyframes, group_by_name, texts_of
from retracker.types import Queries, VideoTracks


class Names(NamedTuple):
    """The name, individual and part of each query or of each point. The fields are as in ``TrackResult``."""

    points: tuple[str, ...] | None = None
    individuals: tuple[str, ...] | None = None
    predicted: Float[Tensor, "M 3"] | None = None
    parts: tuple[str, ...] | None = None
    edges: Edges = ()

    @classmethod
    def of(cls, labels: Labels) -> Names:
        return cls(labels.names, labels.individuals, labels.predicted, labels.parts, labels.edges)

    def renamed(self, count: int, names: Sequence[str] | None, individuals: Sequence[str] | None) -> Names:
        """Give so many queries other names and individuals. The skeleton joins the same points as before.

        Raises ValueError unless there is one of each for each query.
        """
        names = None if names is None else texts_of("names", names, count)
        individuals = None if individuals is None else texts_of("individuals", individuals, count)
        if (names, individuals) == (self.points, self.individuals):
            return self
        if names is None:
            return Names(None, individuals, self.predicted)
        parts = names if individuals is None else parts_of(names, individuals)
        unnamed = [""] * count
        earlier_individuals = self.individuals or unnamed
        earlier_parts = self.parts or parts_of(self.points or unnamed, earlier_individuals)
        joined = joined_points(earlier_parts, earlier_individuals, self.edges)
        edges = tuple(dict.fromkeys((parts[one], parts[other]) for one, other in joined))
        return Names(names, individuals, self.predicted, individuals and parts, edges)

    def grouped(self, queries: Queries) -> tuple[Keyframes, Names]:
        """Make one point of an animal's queries that share a name. Returns the names of the points, too."""
        keyframes, names = group_by_name(queries, self.points, self.individuals)
        rows: dict[int, int] = {}  # for each point, one that states its individual if any does
        for row, point in enumerate(keyframes.point.tolist()):
            if point not in rows or (self.individuals and self.individuals[row]):
                rows[point] = row
        individuals, parts = (
            of_queries and tuple(of_queries[row] for row in rows.values())
            for of_queries in (self.individuals, self.parts)
        )
        return keyframes, self._replace(points=names, individuals=individuals, parts=parts)

    def given_to[Result: VideoTracks](self, result: Result) -> Result:
        """Describe the points of a result."""
        return replace(
            result,
            names=self.points,
            individuals=self.individuals,
            parts=self.parts,
            predicted=self.predicted,
            edges=self.edges,
        )
