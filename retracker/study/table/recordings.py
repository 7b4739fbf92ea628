"""The tracks of one video, ready to be measured: its animals, and the frames of its trial."""

from collections import defaultdict
from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from unicodedata import normalize

import numpy as np
from jaxtyping import Bool, Complex, Float

from retracker.media.labels.individuals import NO_ANIMAL
from retracker.media.labels.records import listed
from retracker.media.track_files import evenly_spaced, frame_numbers, point_parts
from retracker.media.units import Scale, point_index, replaced_rate, with_times
from retracker.results.review import doubtful_mask
from retracker.results.tracked_frames import are_stills
from retracker.study.project.records import Chosen
from retracker.study.setup.placements import EndBump
from retracker.study.setup.rules import Trial
from retracker.study.setup.setups import Setup, in_pixels
from retracker.study.setup.zones import shares_in_frame
from retracker.study.table.paths import ROUNDING_S, lasting
from retracker.types import VideoTracks

STATE_RATE = "state their rate (--fps, or in the app)"
PRESENT_S = 1.0  # for so long an animal must be in the arena, before the trial counts as begun


@dataclass(frozen=True, kw_only=True)
class Recording:
    """The tracks of one video, ready to be measured."""

    name: str  # with its folders within the study
    tracks: VideoTracks
    is_doubtful: Bool[np.ndarray, "T N"]  # for all frames of the tracks
    setup: Setup
    chosen: Chosen
    rows: slice  # of the tracks, which are measured
    times: Float[np.ndarray, " R"]  # s, at which each of these begins, and then that at which the last ends
    animals: dict[str, dict[str, int]]  # the column of each of their parts
    origin: int | None  # the column of the point that the origin follows
    is_placed: bool = True  # else the setup's scale, axes and shapes may be wrong in this video
    is_finished: bool = True  # else tracking has yet to reach some of its frames
    replaced_rate: float | None = None  # that of its own times, if the setup states another
    end_bumps: tuple[EndBump, ...] = ()

    @property
    def scale(self) -> Scale:
        return self.setup.scale or in_pixels(1.0)

    @property
    def frames(self) -> list[int]:
        return list(frame_numbers(self.tracks)[self.rows])

    @property
    def parts(self) -> list[str]:
        return list(dict.fromkeys(part for parts in self.animals.values() for part in parts))

    def body_among(self, parts: Iterable[str]) -> list[str]:
        """Select the parts of an animal that the setup counts as its body."""
        setup = self.setup
        return [
            part for part in parts if not setup.body_parts or part in (*setup.body_parts, *setup.body_ends)
        ]

    def check_parts(self, names: Iterable[str]) -> None:
        """Raises ValueError if no animal has one of these."""
        for name in names:
            if name not in self.parts:
                raise ValueError(f"there is no body part {name!r}; the parts are {listed(self.parts)}")

    def with_setup(self, setup: Setup) -> Recording:
        """Choose the frames of the trial by a setup that says more of the animals. Raises ValueError."""
        assert self.tracks.times is not None
        self.check_parts([*setup.body_parts, *setup.body_ends])
        times = self.tracks.times.numpy()
        whole = replace(self, setup=setup, rows=slice(None), times=_with_end(times))
        rows = _rows_of_trial(whole, self.chosen)
        return replace(whole, rows=rows, times=_with_end(times[rows]))

    def shares_in_frame(self) -> dict[str, float]:
        """Tell how much of each zone the video shows, if that is known."""
        if self.tracks.size is None or self.origin is not None or not self.is_placed:
            return {}
        return shares_in_frame(self.setup.zones, self.tracks.size, self.scale.pixel_aspect)

    def visible_places(self) -> Complex[np.ndarray, "T N"]:
        """Find the places within the arena, in square pixels.

        For a camera that moves, they are those of the first frame that shows the origin.
        """
        x, y = np.moveaxis(self.tracks.tracks[self.rows].double().numpy(), -1, 0)
        visible = self.tracks.visible[self.rows].numpy()
        places = np.where(visible, x * self.scale.pixel_aspect + 1j * y, np.nan)
        if self.origin is not None:
            origin = places[:, self.origin]
            places = places - (origin - origin[np.isfinite(origin).argmax()])[:, None]
        if self.setup.arena is not None and self.is_placed:
            outside = self.setup.arena.distance(places.ravel(), self.scale.pixel_aspect)
            places[outside.reshape(places.shape) > 0] = np.nan
        return places


def recording_of(
    name: str,
    tracks: VideoTracks,
    setup: Setup,
    chosen: Chosen,
    landmarks: Collection[int] = (),
    *,
    is_placed: bool = True,
) -> Recording:
    """Prepare the frames of the trial; the columns ``landmarks`` belong to no animal. Raises ValueError."""
    if are_stills(tracks):
        raise ValueError("unrelated images have no paths")
    own_rate = replaced_rate(tracks, setup.fps)
    tracks = with_times(evenly_spaced(tracks), setup.fps)
    if tracks.times is None:
        raise ValueError(f"the times of the frames are not known; {STATE_RATE}")
    origin = None
    if setup.axes and isinstance(setup.axes.origin, str | int):
        origin = point_index(tracks, setup.axes.origin)
    whole = Recording(
        name=name,
        tracks=tracks,
        is_doubtful=doubtful_mask(tracks).numpy(),
        setup=setup,
        chosen=chosen,
        rows=slice(None),
        times=_with_end(tracks.times.numpy()),
        animals=_animals(tracks, {*landmarks, origin}),
        origin=origin,
        is_placed=is_placed,
        replaced_rate=own_rate,
    )
    return whole.with_setup(setup)


def _with_end(times: Float[np.ndarray, " T"]) -> Float[np.ndarray, " R"]:
    if len(times) < 2:
        raise ValueError("fewer than two frames are tracked")
    return np.append(times, times[-1] + np.median(np.diff(times)))


def _rows_of_trial(whole: Recording, chosen: Chosen) -> slice:
    frames, times = whole.frames, whole.times
    trial = whole.setup.trial or Trial(start_s=0)
    if chosen.first is not None:
        start = int(np.searchsorted(frames, chosen.first))
    elif trial.start_s is None:
        start = _first_row_in_arena(whole)
    else:
        start = int(np.searchsorted(times, trial.start_s - ROUNDING_S)) if trial.start_s else 0
    if whole.setup.trial and start >= len(frames) - 1:
        raise ValueError("the video ends before the trial begins")

    if chosen.last is not None:
        return slice(start, int(np.searchsorted(frames, chosen.last + 1)))
    if trial.duration_s is None:
        return slice(start, None)
    is_stated = chosen.first is None and bool(trial.start_s)  # the tracks may begin later
    start_s = float(trial.start_s or 0) if is_stated else times[start]
    return slice(start, int(np.searchsorted(times, start_s + trial.duration_s - ROUNDING_S)))


def _first_row_in_arena(whole: Recording) -> int:
    columns = [parts[part] for parts in whole.animals.values() for part in whole.body_among(parts)]
    is_seen = np.isfinite(whole.visible_places()[:, columns]).any(1)
    is_present = lasting(is_seen, whole.times, PRESENT_S)
    if not is_present.any():
        raise ValueError("the trial never begins, as no animal is seen in the arena for a second")
    return int(is_present.argmax())


def _animals(tracks: VideoTracks, landmarks: Collection[int | None]) -> dict[str, dict[str, int]]:
    """Group the points into bodies. Without stated animals, the named ones are one, and so is each other."""
    labels = tracks.labels
    individuals = tracks.individuals or [""] * len(labels)
    parts = point_parts(tracks)
    columns = [
        n for n, individual in enumerate(individuals) if individual != NO_ANIMAL and n not in landmarks
    ]
    if not columns:
        raise ValueError("all points are landmarks")
    animals: dict[str, dict[str, int]] = defaultdict(dict)
    stated = [n for n in columns if individuals[n]]
    named = [n for n in columns if parts[n]]
    is_lone = len(named) == 1 < len(columns)  # like the points beside it, it is called by its label
    for n in stated or columns:
        animal = individuals[n] if stated or (parts[n] and not is_lone) else labels[n]
        animals[animal][normalize("NFC", parts[n] or labels[n])] = n
    return dict(animals)
