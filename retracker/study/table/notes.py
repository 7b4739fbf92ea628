"""What the table of a study says about its videos, beside their numbers."""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.records import listed
from retracker.media.resizing import format_size
from retracker.study.setup.placements import Placing
from retracker.study.setup.setups import Setup, is_in_pixels
from retracker.study.setup.zones import Polygon
from retracker.study.table.recordings import Recording
from retracker.study.table.study_videos import StudyVideo
from retracker.study.table.table_setups import PlacedSetup

MAX_CAUSES = 3
SHORTER = 0.99  # of a trial; cameras that are set to its length stop a few frames early
OUTDATED = "The tracks of {names} are outdated. Press Continue in the app, or run retracker track again."
ON_PLACING = {
    Placing.MOVED: "The picture has moved or has another size in {}. The setup has followed it.",
    Placing.LOST: "The setup could not be placed in {}, whose picture does not match. Check its zones.",
    Placing.WAITING: "The setup could not be placed in {}: that needs the video, and the one of the setup.",
}
DRAGGED = "The setup was moved by hand in {}."
SHORT_TRIAL = "The trial is shorter than its rule says in {}."
CROSSING = "The sides of a zone cross in {}. Draw it again, with the corners in their order along the border."
JUMPS = "The path jumps in {}. A jump adds no distance, but the positions on one side of it are likely wrong."


class Oddities(NamedTuple):
    """What is to be said of one video."""

    sentences: list[str]  # each with a place for the names of its videos
    jumps: list[int]  # the frames in which they arrive
    size: tuple[int, int] | None  # of its frames


def oddities_of(video: object, placed: PlacedSetup, recording: Recording, jumps: list[int]) -> Oddities:
    setup = placed.setup
    sentences = [ON_PLACING[placed.placing]] if placed.placing and placed.placing in ON_PLACING else []
    sentences += [DRAGGED] if placed.is_dragged else []
    if recording.still_parts:
        parts = listed(recording.still_parts).replace("{", "{{").replace("}", "}}")
        sentences.append(f"In {{}}, the parts that stay still are taken as landmarks: {parts}.")
    if isinstance(video, StudyVideo) and video.is_outdated:
        sentences.append(OUTDATED)
    if isinstance(video, StudyVideo) and video.is_foreign:
        cut_off = MIN_CONFIDENCE if setup.min_confidence is None else setup.min_confidence
        sentences.append(
            f"The results of {{}} are another program's. A likelihood below {cut_off:g} counts as hidden."
        )
    duration_s = setup.trial and setup.trial.duration_s
    if duration_s and recording.times[-1] - recording.times[0] < SHORTER * duration_s:
        sentences.append(SHORT_TRIAL)
    if any(isinstance(zone, Polygon) and zone.may_cross and zone.sides_cross for zone in setup.zones):
        sentences.append(CROSSING)
    return Oddities(sentences, jumps, recording.tracks.size)


class Notes:
    """Collects the videos of each note."""

    def __init__(self, stated: Setup) -> None:
        self._is_for_one_size = is_in_pixels(stated) and stated.video is None
        self._by_failure: dict[str, list[str]] = defaultdict(list)
        self._by_sentence: dict[str, list[str]] = defaultdict(list)
        self._by_size: dict[tuple[int, int], list[str]] = defaultdict(list)
        self._by_setup: dict[object, list[str]] = defaultdict(list)
        self._setups: dict[object, tuple[int, Setup]] = {}  # with their numbers
        self._by_parts: dict[str, list[str]] = defaultdict(list)
        self._jumps: dict[str, list[int]] = {}

    def leave_out(self, name: str, cause: str) -> None:
        self._by_failure[cause].append(name)

    def add(self, name: str, placed: PlacedSetup, oddities: Oddities, parts: Iterable[str]) -> int:
        """Return the number of the video's setup. ``parts`` says what was measured of each animal."""
        for part in dict.fromkeys(parts):
            self._by_parts[part].append(name)
        for sentence in oddities.sentences:
            self._by_sentence[sentence].append(name)
        if oddities.jumps:
            self._jumps[name] = oddities.jumps
        if oddities.size and self._is_for_one_size:
            self._by_size[oddities.size].append(name)
        self._by_setup[placed.original].append(name)
        return self._setups.setdefault(placed.original, (len(self._setups) + 1, placed.setup))[0]

    def why_empty(self) -> str:
        causes = "; ".join(self._failures()[:MAX_CAUSES])
        return f"cannot measure {causes}" if causes else "there are no tracked videos"

    def sentences(self) -> list[str]:
        notes = [f"Left out {failure}." for failure in self._failures()]
        notes += [
            sentence.format(_counted(names), names=listed(names))
            for sentence, names in self._by_sentence.items()
        ]
        if self._jumps:
            notes.append(JUMPS.format(_counted([_with_frames(*one) for one in self._jumps.items()])))
        if len(self._by_parts) > 1:
            parts = listed(f"{part} in {_counted(names)}" for part, names in self._by_parts.items())
            notes.append(f"The rows differ in what is measured: {parts}. Choose a part to compare them.")
        if len(self._by_size) > 1:
            sizes = "; ".join(
                f"{format_size(size)} in {_counted(names)}" for size, names in self._by_size.items()
            )
            advice = (
                "To place it in each video, name the one that it was made in, as video in a file for --setup."
            )
            notes.append(f"The setup is in the pixels of one frame size, but these differ: {sizes}. {advice}")
        if len(self._setups) > 1:
            setups = listed(
                f"setup {n}{self._lacks(setup)} for {_counted(self._by_setup[original])}"
                for original, (n, setup) in self._setups.items()
            )
            notes.append(f"The videos differ in their setup: {setups}.")
        return notes

    def _failures(self) -> list[str]:
        return [f"{_counted(names)}: {cause}" for cause, names in self._by_failure.items()]

    def _lacks(self, setup: Setup) -> str:
        """Say what other videos have and this setup has not, since that leaves cells of its rows empty."""
        lacking = [what for _, other in self._setups.values() for what in _parts_of(other) - _parts_of(setup)]
        return f" (no {' and no '.join(sorted(set(lacking)))})" if lacking else ""


def _parts_of(setup: Setup) -> set[str]:
    has = {"scale": setup.scale is not None and setup.scale.unit != "px", "zones": bool(setup.zones)}
    return {what for what in has if has[what]}


def _with_frames(name: str, frames: list[int]) -> str:
    return f"{name} at frame {frames[0]}" + (f" and {len(frames) - 1} more" if len(frames) > 1 else "")


def _counted(names: list[str]) -> str:
    kind = "results" if all(name.endswith((".npz", ".csv", ".h5", ".slp")) for name in names) else "videos"
    return names[0] if len(names) == 1 else f"{len(names)} {kind} ({listed(names)})"
