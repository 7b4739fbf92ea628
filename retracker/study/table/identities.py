"""Which tracks are one animal: a program may begin a new track each time that it has lost one."""

from collections import defaultdict
from typing import NamedTuple

import numpy as np
from jaxtyping import Complex, Int

from retracker.results.animals import centres_of
from retracker.study.table import paths
from retracker.study.table.recordings import Recording

# Of their frames. An animal is sometimes found twice, as when its new track begins before the old one ends.
MAX_SHARED = 0.05
SAME_PLACE = 0.5  # body lengths, within which two tracks may be on one animal
CLEARLY_NEARER = 2  # times, for one of several lost animals to be the one that a new track continues


class Identities(NamedTuple):
    """The animals of a recording, each named after its first track."""

    tracks_of: dict[str, list[str]]
    rows_of: dict[str, dict[str, Int[np.ndarray, " K"]]]  # of each animal in each track, if some are joined
    is_clear: bool = True  # else some track may as well be of another animal
    num_at_once: int = 0  # the most that are seen together for more than a moment, if it is not clear

    def columns_of(self, animal: str, recording: Recording) -> tuple[list[str], Int[np.ndarray, "#T P"]]:
        """Name an animal's parts, and find their columns in each frame. A longer track goes first."""
        tracks = self.tracks_of[animal]
        names = [
            name
            for name in recording.animals[animal]
            if all(name in recording.animals[one] for one in tracks)
        ]
        if len(tracks) == 1:
            return names, np.array([list(recording.animals[animal].values())])
        rows = self.rows_of[animal]
        chosen = np.zeros(len(recording.times) - 1, int)
        for n, track in sorted(enumerate(tracks), key=lambda one: (len(rows[one[1]]), -one[0])):
            chosen[rows[track]] = n
        columns = np.array([[recording.animals[track][name] for name in names] for track in tracks], int)
        return names, columns[chosen]


class _Piece(NamedTuple):
    """A track, or a stretch of it."""

    track: str
    rows: Int[np.ndarray, " K"]  # in which it is seen
    centres: Complex[np.ndarray, " K"]
    body_px: float


class _Link(NamedTuple):
    """From where an animal was lost to where a track begins."""

    distance: float  # pixels
    gap_s: float
    animal: str


class _Animal:
    """The pieces that have been joined so far."""

    def __init__(self, first: _Piece, num_rows: int) -> None:
        self.pieces: list[_Piece] = []
        self.centres = np.full(num_rows, np.nan, complex)
        self.add(first)

    def add(self, piece: _Piece) -> None:
        self.pieces.append(piece)
        earlier = self.centres[piece.rows]
        self.centres[piece.rows] = np.where(np.isfinite(earlier), earlier, piece.centres)
        self.rows = np.flatnonzero(np.isfinite(self.centres))


class _Choice(NamedTuple):
    """Which animal a piece continues."""

    rivals: list[str]  # the likeliest, and the next if that is not clear; none if all are seen elsewhere
    is_seamless: bool = False  # the gap can be bridged
    is_near: bool = False  # it begins within a body's length of where that animal was lost


def identities_in(recording: Recording, *, is_bold: bool = False) -> Identities:
    """Join each track to the animal that was lost nearest to its beginning.

    Until all animals that the setup states have appeared, a track must go on where that one was lost.
    ``is_bold`` gives the other reading: as few animals as can be, and the next nearest where it is not clear.
    Raises ValueError if the tracks show more animals at once than are stated.
    """
    num_animals, times = recording.setup.num_animals, recording.times
    poses = _poses_of_tracks(recording) if len(recording.animals) > (num_animals or 1) else {}
    as_tracked = Identities({name: [name] for name in recording.animals}, {})
    if len(poses) <= (num_animals or 1):
        return as_tracked
    tracks = [_whole(track, own) for track, own in poses.items()]
    counts = np.bincount(np.concatenate([track.rows for track in tracks]), minlength=len(times) - 1)
    at_once = max(1, int(np.quantile(counts, 1 - MAX_SHARED, method="inverted_cdf")))
    if num_animals and at_once > num_animals:
        raise ValueError(f"its tracks show more animals at once than the {num_animals} of the setup")

    animals, spares, is_clear = _joined(tracks, recording, is_bold=is_bold)
    for piece in (piece for spare in spares for piece in _stretches(spare, recording)):
        rivals = _choice(animals, piece, recording).rivals or _least_seen_with(animals, piece, recording)
        is_clear &= len(rivals) == 1
        animals[rivals[-1 if is_bold else 0]].add(piece)
    if num_animals is None:
        for name in sorted(animals, key=lambda name: -len(animals[name].rows))[at_once:]:
            is_clear &= _share_out(animals, name, recording, is_bold=is_bold)

    if len(animals) == len(tracks):
        return as_tracked._replace(is_clear=is_clear, num_at_once=at_once)
    rows_of = {name: _rows_by_track(animal) for name, animal in animals.items()}
    return Identities({name: list(own) for name, own in rows_of.items()}, rows_of, is_clear, at_once)


def _joined(
    tracks: list[_Piece], recording: Recording, *, is_bold: bool
) -> tuple[dict[str, _Animal], list[_Piece], bool]:
    """Join whole tracks. Also return those beyond the stated animals, and whether all was clear."""
    num_animals = recording.setup.num_animals
    animals: dict[str, _Animal] = {}
    spares, is_clear = [], True
    for track in tracks:
        rivals, is_seamless, is_near = _choice(animals, track, recording)
        have_all_appeared = len(animals) == num_animals
        continues = have_all_appeared or is_seamless or (is_near and num_animals is not None)
        is_sure = continues and len(rivals) == 1
        is_clear &= is_sure or not rivals
        if rivals and (is_bold or is_sure or (continues and num_animals)):
            animals[rivals[-1 if is_bold else 0]].add(track)
        elif have_all_appeared:
            spares.append(track)
        else:
            animals[track.track] = _Animal(track, len(recording.times) - 1)
    return animals, spares, is_clear


def _share_out(animals: dict[str, _Animal], name: str, recording: Recording, *, is_bold: bool) -> bool:
    """Give the stretches of a surplus animal to those whose gaps they fill, and tell if it is clear."""
    others = {other: animal for other, animal in animals.items() if other != name}
    choices = []
    for piece in (piece for whole in animals[name].pieces for piece in _stretches(whole, recording)):
        choice = _choice(others, piece, recording)
        if not choice.rivals:  # it is seen beside all others
            return True
        choices.append((piece, choice))
    is_sure = all(choice.is_seamless and len(choice.rivals) == 1 for _, choice in choices)
    if is_sure or is_bold:
        del animals[name]
        for piece, choice in choices:
            animals[choice.rivals[-1]].add(piece)
    return is_sure


def _rows_by_track(animal: _Animal) -> dict[str, Int[np.ndarray, " K"]]:
    rows = defaultdict(list)
    for piece in animal.pieces:
        rows[piece.track].append(piece.rows)
    return {track: np.concatenate(own) for track, own in rows.items()}


def _poses_of_tracks(recording: Recording) -> dict[str, paths.Poses]:
    """Those of the individuals that are seen, in the order in which they appear. Points are no tracks."""
    places = recording.visible_places()
    individuals = set(recording.tracks.individuals or ()) - {""}
    poses = {
        name: places[:, [parts[part] for part in recording.body_among(parts)]]
        for name, parts in recording.animals.items()
        if name in individuals
    }
    firsts = {
        name: rows[0] for name, own in poses.items() if len(rows := np.isfinite(own).any(1).nonzero()[0])
    }
    return {name: poses[name] for name in sorted(firsts, key=firsts.__getitem__)}


def _whole(track: str, poses: paths.Poses) -> _Piece:
    rows = np.flatnonzero(np.isfinite(poses).any(1))
    return _Piece(track, rows, centres_of(poses[rows, None])[:, 0], paths.body_length(poses[rows]))


def _stretches(piece: _Piece, recording: Recording) -> list[_Piece]:
    """Cut a track where it may pass to another animal: at long gaps, and at steps longer than a body."""
    is_cut = np.diff(recording.times[piece.rows]) > paths.MAX_GAP_S + paths.ROUNDING_S
    is_cut |= abs(np.diff(piece.centres)) > (piece.body_px or np.inf)
    cuts = np.flatnonzero(is_cut) + 1
    stretches = zip(np.split(piece.rows, cuts), np.split(piece.centres, cuts), strict=True)
    return [piece._replace(rows=rows, centres=centres) for rows, centres in stretches]


def _num_shared(animal: _Animal, piece: _Piece, recording: Recording) -> int:
    """Count the frames that show both. For a moment, two tracks in one place are one animal found twice."""
    apart = abs(animal.centres[piece.rows] - piece.centres)
    twice = piece.rows[apart <= SAME_PLACE * piece.body_px]
    is_brief = (recording.times[twice + 1] - recording.times[twice]).sum() <= paths.MAX_GAP_S
    return int(np.isfinite(apart).sum()) - len(twice) * bool(is_brief)


def _least_seen_with(animals: dict[str, _Animal], piece: _Piece, recording: Recording) -> list[str]:
    """Name the rivals for a piece that is seen beside every animal. A short one is a false detection."""
    shared = {name: _num_shared(animal, piece, recording) for name, animal in animals.items()}
    is_short = min(shared.values()) <= MAX_SHARED * len(recording.times)
    return sorted(shared, key=shared.__getitem__)[: 1 if is_short else 2]


def _choice(animals: dict[str, _Animal], piece: _Piece, recording: Recording) -> _Choice:
    links = sorted(
        _link(name, animal, piece, recording)
        for name, animal in animals.items()
        if _num_shared(animal, piece, recording) <= MAX_SHARED * min(len(piece.rows), len(animal.rows))
    )
    if not links:
        return _Choice([])
    nearest = links[0]
    is_soon, is_near = nearest.gap_s <= paths.MAX_GAP_S, nearest.distance < piece.body_px
    reach = piece.body_px * (paths.MIN_JUMP + paths.UNSEEN_WALK_PER_S * nearest.gap_s)
    is_nearest = all(CLEARLY_NEARER * nearest.distance < other.distance for other in links[1:])
    rivals = [link.animal for link in links[: 1 if is_nearest and (is_soon or is_near) else 2]]
    return _Choice(rivals, is_soon and nearest.distance <= reach, is_near)


def _link(name: str, animal: _Animal, piece: _Piece, recording: Recording) -> _Link:
    """A piece that comes before all of an animal leads to where that is first seen."""
    if animal.rows[0] <= piece.rows[0]:
        last, start = animal.rows[np.searchsorted(animal.rows, piece.rows[0], "right") - 1], piece.rows[0]
        step = animal.centres[last] - piece.centres[0]
    else:
        last, start = piece.rows[-1], animal.rows[0]
        step = animal.centres[start] - piece.centres[-1]
    return _Link(abs(step), max(0.0, recording.times[start] - recording.times[last + 1]), name)
