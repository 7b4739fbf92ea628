"""Which tracks are one animal: a program may begin a new track each time that it has lost one."""

from typing import NamedTuple

import numpy as np
from jaxtyping import Bool, Int

from retracker.results.animals import centres_of
from retracker.study.table import paths
from retracker.study.table.recordings import Recording

# Of their frames. An animal is sometimes found twice, as when its new track begins before the old one ends.
MAX_SHARED = 0.05
CLEARLY_NEARER = 2  # times, for one of several lost animals to be the one that a new track continues


class Identities(NamedTuple):
    """The animals of a recording, each named after its first track."""

    tracks_of: dict[str, list[str]]
    is_seen: dict[str, Bool[np.ndarray, " T"]]  # of the tracks, if some are joined
    is_clear: bool = True  # else some track may as well be of another animal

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
        tracks = sorted(tracks, key=lambda track: -self.is_seen[track].sum())
        columns = np.array([[recording.animals[track][name] for name in names] for track in tracks], int)
        return names, columns[np.argmax([self.is_seen[track] for track in tracks], axis=0)]


class _Link(NamedTuple):
    """From where an animal was lost to where a track begins."""

    distance: float  # pixels
    gap_s: float
    animal: str


def identities_in(recording: Recording, *, is_bold: bool = False) -> Identities:
    """Join each track to the animal that was lost nearest to its beginning.

    Unless the setup states their number, a track must go on where that animal was lost a moment before.
    ``is_bold`` gives the other reading: as few animals as can be, and the next nearest where it is not clear.
    Raises ValueError if the tracks show more animals at once than are stated.
    """
    num_animals = recording.setup.num_animals
    poses = _poses_of_tracks(recording) if len(recording.animals) > (num_animals or 1) else {}
    as_tracked = Identities({name: [name] for name in recording.animals}, {})
    if len(poses) <= (num_animals or 1):
        return as_tracked

    tracks_of: dict[str, list[str]] = {}
    centres: dict[str, paths.Places] = {}  # of the animals so far
    is_clear, num_surplus = True, 0
    for track, own in poses.items():
        centre = centres_of(own[:, None])[:, 0]
        shared = {name: _num_known(other + centre) for name, other in centres.items()}
        lost = {
            name: other
            for name, other in centres.items()
            if shared[name] <= MAX_SHARED * min(_num_known(centre), _num_known(other))
        }
        animal = track
        if links := _links(lost, centre, recording):
            rivals, is_seamless = _rivals(links, paths.body_length(own))
            is_sure = len(rivals) == 1 and (is_seamless or num_animals is not None)
            is_clear &= is_sure
            animal = rivals[-1] if is_bold else rivals[0] if is_sure or num_animals else track
        elif len(centres) == num_animals:
            animal = min(shared, key=shared.__getitem__)
            num_surplus += shared[animal]
        tracks_of.setdefault(animal, []).append(track)
        earlier = centres.get(animal, centre)
        centres[animal] = np.where(np.isfinite(earlier), earlier, centre)

    if num_surplus > MAX_SHARED * len(recording.times):
        raise ValueError(f"its tracks show more animals at once than the {num_animals} of the setup")
    if len(tracks_of) == len(poses):
        return as_tracked._replace(is_clear=is_clear)
    return Identities(tracks_of, {track: np.isfinite(own).any(1) for track, own in poses.items()}, is_clear)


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


def _num_known(places: paths.Places) -> int:
    return int(np.isfinite(places).sum())


def _links(lost: dict[str, paths.Places], centre: paths.Places, recording: Recording) -> list[_Link]:
    """The nearest comes first."""
    start = int(np.isfinite(centre).argmax())
    links = []
    for animal, places in lost.items():
        last = np.flatnonzero(np.isfinite(places[: start + 1]))[-1]
        gap_s = max(0.0, recording.times[start] - recording.times[last + 1])
        links.append(_Link(abs(places[last] - centre[start]), gap_s, animal))
    return sorted(links)


def _rivals(links: list[_Link], body_px: float) -> tuple[list[str], bool]:
    """Name the animal that a track continues, or the two likeliest, and tell if the gap can be bridged."""
    nearest = links[0]
    is_soon = nearest.gap_s <= paths.MAX_GAP_S
    reach = body_px * (paths.MIN_JUMP + paths.UNSEEN_WALK_PER_S * nearest.gap_s)
    is_nearest = all(CLEARLY_NEARER * nearest.distance < other.distance for other in links[1:])
    is_clear = is_nearest and (is_soon or nearest.distance < body_px)
    return [link.animal for link in links[: 1 if is_clear else 2]], is_soon and nearest.distance <= reach
