"""A detector, and the pass that finds its points in a video."""

import warnings
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import product, starmap
from os import PathLike
from pathlib import Path
from typing import Any

import numpy as np
import torch
from jaxtyping import Bool, Complex
from torch import Tensor, nn

from retracker.backends.cpu import keep_freed_memory
from retracker.defaults import usual_defaults
from retracker.detection.body import Body, Size, as_complex, as_xy
from retracker.detection.conditions import Conditions, frames_to_measure, unfamiliar
from retracker.detection.crops import Image
from retracker.detection.decoding import Candidates, decode
from retracker.detection.files import Fields, read_fields, write_fields
from retracker.detection.keyframes import (
    Positions,
    corrected,
    credible,
    exchanges,
    identified,
    of_corrections,
    offers,
    where_moved,
    with_offers,
)
from retracker.detection.labels.animals import MAX_ANIMALS, further_names
from retracker.detection.looking import Observer
from retracker.detection.postures import Postures
from retracker.detection.report import Report
from retracker.detection.schedule import EVERY_FRAME, Schedule
from retracker.detection.searching import Search, search_together
from retracker.detection.settings import DetectorSettings
from retracker.detection.skeleton import Skeleton
from retracker.detection.somersaults import without_somersaults
from retracker.detection.spreading import Given, Spread, spread, stretches
from retracker.detection.stills import without_unread
from retracker.devices import net_device
from retracker.geometry.coords import inside
from retracker.media.labels.individuals import NO_ANIMAL, point_name
from retracker.media.labels.naming import known_names
from retracker.media.labels.records import Edges
from retracker.media.sources import FrameSource
from retracker.media.stills import Stills
from retracker.results import TrackResult
from retracker.results.tracked_frames import source_of
from retracker.tracking.checks import check_tracker
from retracker.tracking.journal import Journal
from retracker.tracking.queries import parse_queries
from retracker.tracking.reading import Clip, Excerpt
from retracker.tracking.video import Finder
from retracker.types import Reason, Tracks, VideoTracks

LEAST, MOST = 0.001, 0.999  # confidence; 0 means that a frame was not tracked, and 1 a keyframe
JOURNAL_NAMES = "detector", "landmarks"


@dataclass(frozen=True, kw_only=True, eq=False, repr=False)
class Detector(Finder):
    """Named points that were learnt from labels. Give it to ``track`` as the queries; it needs no click.

    Attributes:
        names: The name of each point, animal by animal, as ``read_labels`` gives them. Landmarks come last,
            unless they were labelled among the parts of the only animal.
        parts: The names of one animal's points.
        individuals: The name of each animal; that of the only one may be empty.
        report: The errors on labelled frames that were held out; None if there were none.
        edges: The skeleton that is drawn, as pairs of parts.
        landmarks: The detector of the points that belong to no animal, if there are any.
    """

    names: tuple[str, ...]
    parts: tuple[str, ...]
    individuals: tuple[str, ...] = ()
    report: Report | None
    net: nn.Module
    net_config: Mapping[str, Any]
    body: Body
    skeleton: Skeleton
    postures: Postures | None = None
    learnt_frames: tuple[str, ...]  # their names, with those of the detectors that it went on from
    settings: DetectorSettings = field(default_factory=DetectorSettings)
    edges: Edges = ()
    landmarks: Detector | None = None
    landmark_columns: tuple[int, ...] = ()  # their places among the names; empty: the last ones
    conditions: Conditions | None = None  # of the labelled frames; version 1 has none
    keyframes: Tensor = field(default_factory=lambda: torch.zeros(0, 4))  # rows (point, t, x, y)
    schedule: Schedule = field(default_factory=Schedule)

    def __post_init__(self) -> None:
        if len(self.individuals) != self.num_animals:  # version 1 has them only at the start of its names
            starts = (name.removesuffix(self.parts[0])[:-1] for name in self.names[:: len(self.parts)])
            object.__setattr__(self, "individuals", tuple(starts))

    def __repr__(self) -> str:
        animals = f"{self.num_animals} animal{'s' * (self.num_animals > 1)}"
        parts = f"{len(self.parts)} part{'s' * (len(self.parts) > 1)}"
        if count := len(self.landmark_names):
            animals += f" and {count} landmark{'s' * (count > 1)}"
        return f"Detector({parts} of {animals}, learnt from {len(self.learnt_frames)} frames)"

    @property
    def num_points(self) -> int:
        return len(self.names)

    @property
    def num_animals(self) -> int:
        return (len(self.names) - len(self.landmark_names)) // len(self.parts)

    @property
    def landmark_names(self) -> tuple[str, ...]:
        return () if self.landmarks is None else self.landmarks.names

    @property
    def points(self) -> tuple[tuple[str, str], ...]:
        """The individual and the part of each of ``names``."""
        points = *product(self.individuals, self.parts), *product([NO_ANIMAL], self.landmark_names)
        return tuple(points[n] for n in np.argsort(self._columns))

    @property
    def _columns(self) -> list[int]:
        """The place among ``names`` of each point of the animals, and then of each landmark."""
        of_landmarks = set(self.landmark_columns)
        return [*(n for n in range(self.num_points) if n not in of_landmarks), *self.landmark_columns]

    @property
    def individual_of_points(self) -> tuple[str, ...]:
        """The ``individuals`` of its results."""
        return tuple(individual for individual, _ in self.points)

    def save(self, path: str | PathLike) -> None:
        """Write it to one .safetensors file, which ``read_detector`` and ``--queries`` take."""
        write_fields(Path(path), [vars(one) for one in self._by_body()], self.landmark_columns)

    def with_animals(self, count: int) -> Detector:
        """Return a copy for up to so many animals at once. Further ones are animal3, animal4 and so on.

        Raises ValueError if the number is out of range, or if keyframes were given before.
        """
        if not 1 <= count <= MAX_ANIMALS:
            raise ValueError(f"animals: expected 1 to {MAX_ANIMALS}, got {count}")
        if len(self.keyframes):
            raise ValueError("animals: choose their number before giving keyframes")
        if count == self.num_animals:
            return self
        animals = self.with_landmarks(None)
        individuals = self.individuals[:count]
        names = animals.names[: len(individuals) * len(self.parts)]
        if count > self.num_animals:
            individuals = tuple(one for one in individuals if one not in ("", NO_ANIMAL))
            individuals += tuple(further_names(individuals, count, first=len(individuals) + 1))
            kept = names if self.num_animals > 1 else ()  # the only animal's points do not bear its name
            names = kept + tuple(starmap(point_name, product(individuals, self.parts)))[len(kept) :]
        return replace(animals, individuals=individuals, names=names).with_landmarks(self.landmarks)

    def with_every_frame(self) -> Detector:
        """Return a slower copy whose network looks at every frame. Its file does not store this."""
        return replace(self, schedule=EVERY_FRAME)

    def with_landmarks(self, landmarks: Detector | None) -> Detector:
        """Return a copy with the points of another detector as its landmarks, or without any."""
        columns = self._columns[: self.num_animals * len(self.parts)]
        names = tuple(self.names[n] for n in columns) + (() if landmarks is None else landmarks.names)
        keyframes = self._keyframes_in(columns)
        return replace(self, landmarks=landmarks, landmark_columns=(), names=names, keyframes=keyframes)

    def with_order(self, parts: Sequence[str]) -> Detector:
        """Return a copy whose landmarks stand among the parts of its one animal as in this list.

        It has no keyframes. With several animals, or if the list lacks a part, the landmarks stay last.
        """
        last = replace(self.with_landmarks(self.landmarks), keyframes=self.keyframes[:0])
        places = {part: n for n, part in enumerate(parts)}
        ordered = sorted(last.points, key=lambda point: places.get(point[1], len(places)))
        columns = tuple(n for n, (individual, _) in enumerate(ordered) if individual == NO_ANIMAL)
        stay_last = self.num_animals > 1 or self.landmarks is None or min(columns) == len(self.parts)
        return last if stay_last or not places.keys() >= set(self.parts) else last._with_landmarks_at(columns)

    def with_keyframes(
        self,
        queries: Tensor | np.ndarray | Sequence,
        names: Sequence[str],
        individuals: Sequence[str] | None = None,
    ) -> Detector:
        """Return a copy for one video with some known positions: rows (t, x, y), and a name for each.

        Tracks pass through these keyframes, the frames near them follow, and they say which animal is which.
        With ``individuals``, a name may be that of the part alone.
        Raises ValueError for a point that the detector does not have.
        """
        columns = {name: n for n, name in enumerate(self.names)}
        keys = known_names(names, individuals, dict(zip(self.names, self.points, strict=True)))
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
        source.expect(frames_to_measure(declared or 0))  # for ``unfamiliar``
        clip = Clip(source, stop, check_tracker(model).tracking.cuts, journal)
        candidates = self.candidates(clip, net_device(model), progress, journal)
        if not clip.stopped:
            check_end(given, clip.num_frames)
        result = replace(self.tracks_of(candidates, model, source, visible_threshold), **clip.description())
        self.with_landmarks(None)._warn_of_exchanges(candidates[0], source)
        return without_unread(result, source)

    def unfamiliar(self, result: VideoTracks, video: Any) -> str:
        """A sentence with the likely cause if a tracked video is unlike the labelled ones, else empty."""
        if not len(result.tracks):
            return ""
        source = video if isinstance(video, FrameSource) else source_of(result, video)
        columns = np.reshape(self._columns[: self.num_animals * len(self.parts)], (self.num_animals, -1))
        return unfamiliar(self.conditions, result, source, columns)

    def candidates(
        self,
        clip: Clip,
        device: torch.device,
        progress: Callable[[], None] | None = None,
        journal: Journal | None = None,
    ) -> list[Candidates]:
        """The slow half of ``find``, which keyframes do not change: the candidates of each net."""
        keep_freed_memory()
        bodies = zip(self._by_body(), JOURNAL_NAMES, strict=False)
        fps = clip.source.fps
        schedule = self.schedule.at_rate(fps and fps / clip.source.window.stride)
        searches = [detector._search(device, schedule, journal, name) for detector, name in bodies]
        return search_together(searches, clip, progress)

    def tracks_of(
        self,
        candidates: Sequence[Candidates],
        model: nn.Module,
        source: FrameSource,
        visible_threshold: float | None = None,
    ) -> TrackResult:
        """The quick half of ``find``: tracks through the candidates and keyframes; ``model`` tracks these."""
        tracks = [
            detector._tracks(own, model, source, visible_threshold)
            for detector, own in zip(self._by_body(), candidates, strict=True)
        ]
        keyframes = self.keyframes[self.keyframes[:, 1] < len(tracks[0].tracks)].double()
        order = np.argsort(self._columns).tolist()
        result = TrackResult(**vars(joined(tracks, dim=1).map(lambda values: values[:, order])))
        return replace(
            result,
            settled=result.settled if result.is_settled.any() else None,
            names=self.names,
            size=source.size(),
            keyframes=keyframes if len(keyframes) else None,
            individuals=self.individual_of_points,
            parts=tuple(part for _, part in self.points),
            edges=self.edges,
        )

    def in_images(self, images: Iterable[Image]) -> Iterator[Tracks]:
        """The points of the animals in each image by itself, as tracks of one frame."""
        search = self._search(torch.device("cpu"), self.schedule)
        for image in images:
            yield self._decoded(search.alone(image), {}, [], image.shape[:2], None)

    def _search(
        self, device: torch.device, schedule: Schedule, journal: Journal | None = None, name: str = ""
    ) -> Search:
        observer = Observer(self.net, self.body, self.settings.following, device)
        return Search(observer, self.num_animals, journal, name, schedule)

    def _by_body(self) -> list[Detector]:
        """A detector of the animals, and one of the landmarks if there are any, each with its keyframes."""
        animals = self.with_landmarks(None)
        if self.landmarks is None:
            return [animals]
        keyframes = self._keyframes_in(self._columns[animals.num_points :])
        return [animals, replace(self.landmarks, keyframes=keyframes)]

    def _keyframes_in(self, columns: Sequence[int]) -> Tensor:
        """Select the keyframes of some points, and count their points among these."""
        places = torch.full((self.num_points,), -1)
        places[list(columns)] = torch.arange(len(columns))
        keyframes = self.keyframes.clone()
        keyframes[:, 0] = places[self.keyframes[:, 0].long()]
        return keyframes[keyframes[:, 0] >= 0]

    def _with_landmarks_at(self, columns: tuple[int, ...]) -> Detector:
        """Move the landmarks from the end to these places among the names."""
        moved = replace(self, landmark_columns=columns)
        return replace(moved, names=tuple(self.names[n] for n in np.argsort(moved._columns)))

    def _warn_of_exchanges(self, candidates: Candidates, source: FrameSource) -> None:
        """Say where keyframes exchange animals: one may only have been meant to take back a stray part."""
        if source.is_stills or self.num_animals == 1:
            return
        given = {t: labels for t, labels in self.given(source).items() if t < len(candidates.points)}
        places = [
            f"{' and '.join(self.individuals[n] for n in animals)} from frame {source.window.number(row)} on"
            for row, animals in exchanges(candidates, given, self.settings.keyframes).items()
        ]
        if places:
            remedy = "if their names were right, add a keyframe where they are apart again"
            remark = f"the keyframes exchange {', '.join(places)}; {remedy}"
            warnings.warn(f"{source.where}: {remark}" if source.where else remark, stacklevel=1)

    def _tracks(
        self, candidates: Candidates, model: nn.Module, source: FrameSource, visible_threshold: float | None
    ) -> Tracks:
        num_frames = len(candidates.points)
        given = {t: labels for t, labels in self.given(source).items() if t < num_frames}
        if isinstance(source, Stills) and num_frames:
            stills = []
            for t, size in enumerate(source.sizes[:num_frames]):
                own = {0: given[t]} if t in given else {}
                stills.append(self._decoded(candidates[t : t + 1], own, [], size, visible_threshold))
            return joined(stills, dim=0)
        reach = self.settings.keyframes.reach
        near = stretches(list(given), num_frames, reach, 0) if given and source.repeatable else []
        spreads = [spread(model, Excerpt(source, frames), frames, given) for frames in near]
        return self._decoded(candidates, given, spreads, source.size(), visible_threshold)

    def _decoded(
        self,
        candidates: Candidates,
        given: Given,
        spreads: list[Spread],
        size: Size,
        visible_threshold: float | None,
    ) -> Tracks:
        offered = offers(given, spreads, candidates.points.shape[:-1], self.settings.keyframes.reach)
        candidates = identified(candidates, given, self.settings.keyframes)
        candidates = without_somersaults(candidates) if self.body.has_heading else candidates
        points, confidence = self._positions(candidates)
        if given:
            offered = of_corrections(offered, (points, confidence), size, self.settings.decoding.visible)
            offered = credible(offered, (points, confidence), size)
            guided = self._positions(with_offers(candidates, offered))
            points, confidence = where_moved((points, confidence), guided, offered, size)
        (points, confidence), settled = corrected((points, confidence.clip(LEAST, MOST)), offered, size)
        shape = len(points), self.num_animals * len(self.parts)
        points, confidence = points.reshape(shape), confidence.reshape(shape)

        tracks, sureness = torch.from_numpy(as_xy(points)), torch.from_numpy(confidence)
        is_inside = inside(tracks, size)
        threshold = self.settings.decoding.visible if visible_threshold is None else visible_threshold
        visible = is_inside & (sureness >= threshold)
        margin = self.settings.decoding.edge * self.body.length * abs(self.body.turn)
        has_left = away(points.reshape(offered.wins.shape), visible.numpy(), margin, size)
        is_lost = (is_inside | (sureness == LEAST)) & ~torch.from_numpy(has_left)
        reason = torch.where(visible, Reason.VISIBLE, torch.where(is_lost, Reason.LOST, Reason.OUTSIDE))
        return VideoTracks(
            tracks=tracks,
            visible=visible,
            confidence=sureness,
            reason=reason.to(torch.uint8),
            settled=visible & torch.from_numpy(settled.reshape(shape)),
        )

    def _positions(self, candidates: Candidates) -> Positions:
        found = decode(candidates, self.skeleton, self.settings.decoding)
        return found if self.postures is None else self.postures.nearest(found, candidates)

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
    return _assembled(*read_fields(Path(path)))


def read_outline(path: Path) -> Detector:
    """Read a detector without its nets, whose library takes seconds to import. It cannot run or be saved."""
    return _assembled(*read_fields(path, with_nets=False))


def _assembled(bodies: Sequence[Fields], landmark_columns: tuple[int, ...]) -> Detector:
    animals, *landmarks = (Detector(**fields) for fields in bodies)
    return animals.with_landmarks(landmarks[0] if landmarks else None)._with_landmarks_at(landmark_columns)


def away(
    points: Complex[np.ndarray, "T A P"], visible: Bool[np.ndarray, "T N"], margin: float, size: Size
) -> Bool[np.ndarray, "T N"]:
    """The points of animals that are not seen, and were at the edge before that and are there afterwards."""
    is_seen = visible.reshape(points.shape)
    clearance = np.minimum(as_xy(points), np.array(size[::-1]) - as_xy(points)).min(-1)
    is_at_edge = (clearance < np.where(is_seen, margin, 0)).any(-1)  # also with a part beyond it
    is_present = is_seen.sum(-1) > 0
    has_left = ~is_present & is_present.any()  # also one that never came, unless nothing was found at all
    rows = np.arange(len(points))[:, None]
    for step in (1, -1):  # the sighting before, and the one after
        nearest = np.maximum.accumulate(np.where(is_present[::step], rows, -1))
        has_left &= ((nearest < 0) | np.take_along_axis(is_at_edge[::step], nearest, 0))[::step]
    return has_left.repeat(points.shape[-1], axis=1)


def check_end(given: Given, num_frames: int) -> None:
    if (last := max(given, default=-1)) >= num_frames:
        raise ValueError(f"a keyframe is in frame {last}, after the end: the video has {num_frames} frames")


def joined(tracks: Sequence[Tracks], dim: int) -> Tracks:
    return tracks[0].map(lambda *parts: torch.cat(parts, dim), *tracks[1:])
