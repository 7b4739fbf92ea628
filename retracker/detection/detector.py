"""A detector, and the pass that finds its points in a video."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import product
from os import PathLike
from pathlib import Path
from typing import Any
from unicodedata import normalize

import numpy as np
import torch
from jaxtyping import Bool, Complex
from torch import Tensor, nn

from retracker.defaults import usual_defaults
from retracker.detection.body import Body, Size, as_complex, as_xy
from retracker.detection.crops import image_of
from retracker.detection.decoding import Candidates, decode
from retracker.detection.files import read_fields, write_fields
from retracker.detection.following import Follower
from retracker.detection.keyframes import identified, offers, with_offers
from retracker.detection.looking import Observer
from retracker.detection.report import Report
from retracker.detection.skeleton import Skeleton
from retracker.detection.spreading import REACH, Given, spread, stretches
from retracker.devices import net_device
from retracker.geometry.coords import inside
from retracker.media.labels.records import listed
from retracker.media.sources import FrameSource
from retracker.results import TrackResult
from retracker.tracking.checks import check_tracker
from retracker.tracking.encoding import keep_freed_memory
from retracker.tracking.journal import Journal
from retracker.tracking.queries import parse_queries
from retracker.tracking.reading import Clip, Excerpt
from retracker.tracking.video import Finder
from retracker.types import Reason

VISIBLE = 0.3  # confidence from which a point is called visible
LEAST, MOST = 0.001, 0.999  # confidence; 0 means that a frame was not tracked, and 1 a keyframe
EDGE = 0.5  # body lengths from the border of the frame, within which an animal that vanishes has left it
JOURNAL_NAME = "detector"


@dataclass(frozen=True, kw_only=True, eq=False, repr=False)
class Detector(Finder):
    """Named points that were learnt from labels. Give it to ``track`` as the queries; it needs no click.

    Attributes:
        names: The name of each point, animal by animal, as ``read_labels`` gives them.
        parts: The names of one animal's points.
        individuals: The name of each animal; that of the only one may be empty.
        report: The errors on labelled frames that were held out; None if there were none.
    """

    names: tuple[str, ...]
    parts: tuple[str, ...]
    individuals: tuple[str, ...] = ()
    report: Report | None
    net: nn.Module
    net_config: Mapping[str, Any]
    body: Body
    skeleton: Skeleton
    learnt_frames: tuple[str, ...]  # their names
    keyframes: Tensor = field(default_factory=lambda: torch.zeros(0, 4))  # rows (point, t, x, y)

    def __post_init__(self) -> None:
        if len(self.individuals) != self.num_animals:  # version 1 has them only at the start of its names
            starts = (name.removesuffix(self.parts[0])[:-1] for name in self.names[:: len(self.parts)])
            object.__setattr__(self, "individuals", tuple(starts))

    def __repr__(self) -> str:
        animals = f"{self.num_animals} animal{'s' * (self.num_animals > 1)}"
        parts = f"{len(self.parts)} part{'s' * (len(self.parts) > 1)}"
        return f"Detector({parts} of {animals}, learnt from {len(self.learnt_frames)} frames)"

    @property
    def num_points(self) -> int:
        return len(self.names)

    @property
    def num_animals(self) -> int:
        return len(self.names) // len(self.parts)

    @property
    def points(self) -> tuple[tuple[str, str], ...]:
        """The individual and the part of each of ``names``."""
        return tuple(product(self.individuals, self.parts))

    @property
    def individual_of_points(self) -> tuple[str, ...]:
        """The ``individuals`` of its results."""
        return tuple(individual for individual, _ in self.points)

    def save(self, path: str | PathLike) -> None:
        """Write it to one .safetensors file, which ``read_detector`` and ``--queries`` take."""
        write_fields(Path(path), vars(self))

    def with_keyframes(self, queries: Tensor | np.ndarray | Sequence, names: Sequence[str]) -> "Detector":
        """The detector for one video in which some positions are known: rows (t, x, y), and a name for each.

        Tracks pass through these keyframes, the frames near them follow, and they say which animal is which.
        Raises ValueError for a name that the detector does not have.
        """
        columns = {normalize("NFC", name): n for n, name in enumerate(self.names)}
        keys = [normalize("NFC", str(name)) for name in names]
        if unknown := [key for key in dict.fromkeys(keys) if key not in columns]:
            raise ValueError(
                f"keyframes: the detector has no {listed(unknown)}, but {listed(list(self.names))}"
            )
        table = torch.as_tensor(np.asarray(queries, dtype=float))
        if table.shape != (len(keys), 3):
            got = tuple(table.shape)
            raise ValueError(f"keyframes: expected a row (t, x, y) for each of {len(keys)} names, got {got}")
        rows = torch.column_stack([torch.tensor([columns[key] for key in keys]), table])
        # Of a point's keyframes in one frame, the last counts.
        last = {(point, t): row for row, (point, t) in enumerate(rows[:, :2].tolist())}
        return replace(self, keyframes=rows[list(last.values())])

    def find(
        self,
        model: nn.Module,
        source: FrameSource,
        progress: Callable[[], None] | None = None,
        stop: Callable[[], object] | None = None,
        visible_threshold: float | None = None,
        journal: Journal | None = None,
    ) -> TrackResult:
        given = self.given(source)  # a mistake in them is named before the video is read
        if (declared := source.declared()) is not None and max(given, default=0) >= declared:
            check_end(given, source.declared(exact=True) or declared)
        clip = Clip(source, stop, check_tracker(model).tracking.cuts, journal)
        candidates = self.candidates(clip, net_device(model), progress, journal)
        if not clip.stopped:
            check_end(given, clip.num_frames)
        return replace(self.tracks_of(candidates, model, source, visible_threshold), **clip.description())

    def candidates(
        self,
        clip: Clip,
        device: torch.device,
        progress: Callable[[], None] | None = None,
        journal: Journal | None = None,
    ) -> Candidates:
        """The slow half of ``find``, which keyframes do not change: the net's candidates in every frame."""
        keep_freed_memory()
        observer = Observer(self.net, self.body, device)
        follower = Follower(observer, self.num_animals)
        frames = Growing(Follower(observer, self.num_animals).noted([None] * self.num_animals))
        if journal is not None:
            journal.attach(JOURNAL_NAME, follower)
            for rows in journal.appended(JOURNAL_NAME):
                frames.append(Candidates(**{name: values.numpy() for name, values in rows.items()}))
        for found in follower.follow(image_of(frame) for _, frame in clip.forward(frames.length)):
            frames.append(found)
            if journal is not None:
                journal.append(JOURNAL_NAME, {name: torch.tensor(x) for name, x in vars(found).items()})
            if progress is not None:
                progress()
        return frames.so_far()

    def tracks_of(
        self,
        candidates: Candidates,
        model: nn.Module,
        source: FrameSource,
        visible_threshold: float | None = None,
    ) -> TrackResult:
        """The quick half of ``find``: tracks through the candidates and keyframes; ``model`` tracks these."""
        num_frames = len(candidates.points)
        given = {t: labels for t, labels in self.given(source).items() if t < num_frames}
        near = stretches(list(given), num_frames, REACH, 0) if given and source.repeatable else []
        spreads = [spread(model, Excerpt(source, frames), frames, given) for frames in near]
        offered = offers(given, spreads, candidates.points.shape[:-1])
        if given:
            candidates = with_offers(identified(candidates, given), offered)

        points, confidence = decode(candidates, self.skeleton)
        shape = num_frames, len(self.names)
        points = np.where(offered.wins, offered.points, points).reshape(shape)
        confidence = np.where(offered.wins, offered.confidence, confidence.clip(LEAST, MOST)).reshape(shape)

        tracks, sureness = torch.from_numpy(as_xy(points)), torch.from_numpy(confidence)
        is_inside = inside(tracks, source.size())
        visible = is_inside & (sureness >= (VISIBLE if visible_threshold is None else visible_threshold))
        has_left = away(points.reshape(offered.wins.shape), visible.numpy(), self.body, source.size())
        is_lost = (is_inside | (sureness == LEAST)) & ~torch.from_numpy(has_left)
        reason = torch.where(visible, Reason.VISIBLE, torch.where(is_lost, Reason.LOST, Reason.OUTSIDE))
        keyframes = self.keyframes[self.keyframes[:, 1] < num_frames].double()
        return TrackResult(
            tracks=tracks,
            visible=visible,
            confidence=sureness,
            reason=reason.to(torch.uint8),
            names=self.names,
            size=source.size(),
            keyframes=keyframes if len(keyframes) else None,
            individuals=self.individual_of_points,
        )

    def given(self, source: FrameSource) -> Given:
        """The keyframes by frame. Raises ValueError for one outside the frame."""
        queries = parse_queries(self.keyframes[:, 1:], source.size())
        given: dict[int, np.ndarray] = {}
        for point, t, z in zip(
            self.keyframes[:, 0].long().tolist(),
            queries.frame.tolist(),
            as_complex(queries.xy.numpy()),
            strict=True,
        ):
            given.setdefault(t, np.full(len(self.names), np.nan + 0j))[point] = z
        return given


@usual_defaults()
def read_detector(path: str | PathLike) -> Detector:
    """Read a detector that ``retracker learn`` or ``Detector.save`` wrote. Nothing in the file can run code.

    Raises:
        FileNotFoundError: If there is no such file.
        ValueError: If the file is damaged, holds no detector, or is of a later version.
    """
    return Detector(**read_fields(Path(path)))


def away(
    points: Complex[np.ndarray, "T A P"], visible: Bool[np.ndarray, "T N"], body: Body, size: Size
) -> Bool[np.ndarray, "T N"]:
    """The points of animals that are not seen, and were at the edge before that and are there afterwards."""
    is_seen = visible.reshape(points.shape)
    margin = EDGE * body.length * abs(body.turn)
    clearance = np.minimum(as_xy(points), np.array(size[::-1]) - as_xy(points)).min(-1)
    is_at_edge = np.where(is_seen, clearance, np.inf).min(-1) < margin
    is_present = is_seen.sum(-1) > 0
    has_left = ~is_present & is_present.any(0)
    rows = np.arange(len(points))[:, None]
    for step in (1, -1):  # the sighting before, and the one after
        nearest = np.maximum.accumulate(np.where(is_present[::step], rows, -1))
        has_left &= ((nearest < 0) | np.take_along_axis(is_at_edge[::step], nearest, 0))[::step]
    return has_left.repeat(points.shape[-1], axis=1)


def check_end(given: Given, num_frames: int) -> None:
    if (last := max(given, default=-1)) >= num_frames:
        raise ValueError(f"a keyframe is in frame {last}, after the end: the video has {num_frames} frames")


class Growing:
    """The candidates of more and more frames, in arrays that double their room."""

    def __init__(self, like: Candidates) -> None:
        self.arrays = dict(vars(like))
        self.length = 0

    def append(self, frame: Candidates) -> None:
        for name, values in vars(frame).items():
            if self.length == len(self.arrays[name]):
                self.arrays[name] = np.concatenate([self.arrays[name], np.empty_like(self.arrays[name])])
            self.arrays[name][self.length] = values[0]
        self.length += 1

    def so_far(self) -> Candidates:
        return Candidates(**self.arrays)[: self.length]
