"""What the table of a study says about its videos, beside their numbers."""

from collections import defaultdict
from collections.abc import Iterable
from typing import NamedTuple

import numpy as np

from retracker.media.labels import MIN_CONFIDENCE
from retracker.media.labels.records import listed
from retracker.media.resizing import format_size
from retracker.study.setup.links import REPAIRED, RESIZED, WAITING
from retracker.study.setup.placements import Finding
from retracker.study.setup.setups import Setup, has_unit, is_in_pixels
from retracker.study.setup.zones import Polygon, shares_in_frame
from retracker.study.table.readings import Doubt, Settled
from retracker.study.table.recordings import Recording
from retracker.study.table.study_videos import StudyVideo
from retracker.study.table.table_setups import PlacedSetup, TableSetups

MAX_CAUSES = 3
SHORTER = 0.99  # of a trial; cameras that are set to its length stop a few frames early
TRACK_AGAIN = "Press Continue in the app, or run retracker track again."
OUTDATED = "The tracks of {names} are outdated. " + TRACK_AGAIN
EARLIER = (
    "There are rows for earlier recordings, whose paths other videos have taken: {names}. If a video was "
    "only cut or compressed, its animal counts twice. To take such a row out, move its result files away."
)
ON_PLACING = {
    Finding.MOVED: "The camera has moved in {}. The setup has followed it.",
    Finding.BOX_MOVED: "The box has moved in {}. The zones have followed it, and the scale has stayed.",
    Finding.BUMPED: "The camera or the box moves in the middle of {}.",
    Finding.OTHER_BOX: "The setup could not be placed in {}: the box has another size.",
    Finding.MIRRORED: "The image is mirrored or upside down in {}, which zones cannot follow.",
    Finding.LOST: "The setup could not be placed in {}: the background does not match.",
    RESIZED: "The frames have another size in {}. The setup has been scaled to it.",
    WAITING: "The setup could not be placed in {}: that needs the video, and the one of the setup.",
    REPAIRED: "The setup was moved or confirmed by hand in {}.",
}
WITHHELD = "The numbers that depend on the setup are left empty in {}. Look at the video, and "
REMEDIES = (  # for the app's setup, and for a stated one, which the app does not know
    "confirm or move the setup in the app, or give --confirm-setup.",
    "give --confirm-setup if the setup is right there.",
)
REDRAW = "in the app press Stop sharing, draw its setup anew, and confirm that."  # for a mirrored video
DRAWN_ON_BUMP = (
    "The setup's own video is bumped, and the setup is taken to be right in its longer part. If it is "
    "not, name another video."
)
ASSUMED = (
    "The setup names no video, so it is taken to be of {}. If it was made in another one, name that as video "
    "in a file for --setup."
)
SIZES = (
    "The setup is in the pixels of one frame size, but these differ: {}. To place it in each video, keep the "
    "videos, and name the one that it was made in as video in a file for --setup."
)
UNCOMPARED = "The videos show different scenes, so the setup is used as it stands in all of them."
MIN_IN_VIEW = 0.9  # of what the setup's own video shows of a zone; people draw up to the border
OF_COPY = "DeepLabCut has analysed a copy of {} at another size. Its positions have been scaled to the video."
UNFINISHED = (
    "The numbers are left empty in {}: tracking has not finished. Track the rest, or choose tracked frames "
    "with I and O in the app."
)
UNSEEN = (
    "The numbers of an animal are left empty in {}: it is never seen in the measured frames, and may be "
    "hidden in a zone or absent."
)
SHORT_TRIAL = "The trial is shorter than its rule says in {}."
CROSSING = "The sides of a zone cross in {}. Draw it again, with the corners in their order along the border."
JUMPS = "The path jumps in {}. A jump adds no distance, but the positions on one side of it are likely wrong."
JOINED = "In {}, tracks that continue one another are measured as one animal, under the name of the first."
UNSETTLED = "Some numbers are left empty in {videos}: "
SETUP_KEYS = (  # as the notes below name them, for those who write a setup's file
    " (body_parts)",
    " (body_ends)",
    " (darts: true or false)",
    " (hides: true or false)",
    " (trial)",
    " (num_animals)",
)
ON_DOUBTS = {
    Doubt.BODY_PARTS: (
        "they depend on points that may not belong to the body ({names}). State the parts of the body in "
        "the setup (body_parts)."
    ),
    Doubt.BODY_ENDS: (
        "they depend on whether the tail counts as body. State the two ends of the body in the setup "
        "(body_ends)."
    ),
    Doubt.DARTS: (
        "the whole body jumps, which may be a dart or an error of tracking. State in the setup whether the "
        "animal darts (darts: true or false)."
    ),
    Doubt.JUMPS: (
        "they depend on which side of a jump is right. Correct the wrong positions, or mark them as wrong."
    ),
    Doubt.BUMP: (
        "the camera or the box moves near the beginning or the end. Let the trial, or the frames that you "
        "choose with I and O in the app, leave that part out."
    ),
    Doubt.HIDES: (
        "the animal vanishes at the border of a zone ({names}), and may be hidden in it. State in the setup "
        "which zones hide it (hides: true or false)."
    ),
    Doubt.OVERLAP: (
        "a zone ({names}) has only a part of one that hides the animal, which may be in that part or not. "
        "Draw it around all of that zone or beside it, and set the arena if they reach over a wall."
    ),
    Doubt.TRIAL: (
        "the animal is first or last seen at a zone that hides it, and may have been in there or absent. "
        "State in the setup when the trial begins and how long it lasts (trial)."
    ),
    Doubt.NUM_ANIMALS: (
        "tracks that are not seen together may be one animal. State the number of animals in the setup "
        "(num_animals)."
    ),
    Doubt.IDENTITY: (
        "it is not clear which animal a new track belongs to. Join the tracks of each animal in the program "
        "that made them."
    ),
}


class Oddities(NamedTuple):
    """What is to be said of one video."""

    sentences: list[str]  # each with a place for the names of its videos
    jumps: list[int]  # the frames in which they arrive
    size: tuple[int, int] | None  # of its frames
    doubts: dict[Doubt, list[str]]  # that have left cells empty, with the points or zones that they concern
    landmarks: list[str]


def oddities_of(video: object, placed: PlacedSetup, agreed: Settled) -> Oddities:
    setup, recording = placed.setup, agreed.reading.recording
    if not recording.is_finished:
        return Oddities([UNFINISHED], [], recording.tracks.size, {}, [])
    sentences = [ON_PLACING[state] for state in placed.states]
    if not placed.holds:
        is_stated = placed.doubted[1]
        must_redraw = Finding.MIRRORED in placed.states and not is_stated
        sentences.append(WITHHELD + (REDRAW if must_redraw else REMEDIES[is_stated]))
    sentences += _on_zones(placed, recording)
    sentences += [] if all(path.runs for path in agreed.reading.followed.values()) else [UNSEEN]
    if agreed.landmarks:
        parts = _as_text(agreed.landmarks)
        sentences.append(f"In {{}}, the parts that stay still are taken as landmarks: {parts}.")
    if any(len(tracks) > 1 for tracks in agreed.reading.identities.tracks_of.values()):
        sentences.append(JOINED)
    sentences += _on_result(video, recording) if isinstance(video, StudyVideo) else []
    if placed.is_rate_stated and recording.replaced_rate:
        sentences.append(f"The stated rate replaces the {recording.replaced_rate:.3g} frames/s of {{}}.")
    duration_s = setup.trial and setup.trial.duration_s
    if duration_s and recording.times[-1] - recording.times[0] < SHORTER * duration_s:
        sentences.append(SHORT_TRIAL)
    if any(isinstance(zone, Polygon) and zone.may_cross and zone.sides_cross for zone in setup.zones):
        sentences.append(CROSSING)
    is_jump = np.any([path.is_jump for path in agreed.reading.followed.values()], axis=0)
    jumps = np.compress(is_jump, recording.frames).tolist()
    return Oddities(sentences, jumps, recording.tracks.size, agreed.doubts, agreed.landmarks)


def _on_result(video: StudyVideo, recording: Recording) -> list[str]:
    sentences = [OUTDATED] * video.is_outdated + [EARLIER] * video.is_earlier
    if video.analysis:
        stated = recording.setup.min_confidence
        cut_off = MIN_CONFIDENCE if stated is None else stated
        sentences.append(
            f"The results of {{}} are another program's. A likelihood below {cut_off:g} counts as hidden."
        )
        sentences += [OF_COPY] * video.analysis.metadata.is_of_resized_copy(recording.tracks.size)
    return sentences


def _on_zones(placed: PlacedSetup, recording: Recording) -> list[str]:
    """Name the zones that lie outside the frame, or more so than where they were drawn."""
    shares, size = recording.shares_in_frame(), recording.tracks.size
    if not shares or size is None:
        return []
    zoom = (placed.drawn_height or size[0]) / size[0]
    drawn = shares_in_frame(
        placed.original.zones, (zoom * size[0], zoom * size[1]), recording.scale.pixel_aspect
    )
    outside = [name for name, share in shares.items() if share == 0]
    cut = [name for name, share in shares.items() if 0 < share < MIN_IN_VIEW * drawn[name]]
    sentences = {
        "In {{}}, a zone lies outside the frame, and has no numbers: {}.": outside,
        "In {{}}, a zone lies partly outside the frame, where the animal is not seen: {}.": cut,
    }
    return [sentence.format(_as_text(names)) for sentence, names in sentences.items() if names]


def _as_text(names: Iterable[str]) -> str:
    """List users' names for a sentence that is yet to be formatted."""
    return listed(names).replace("{", "{{").replace("}", "}}")


class Notes:
    """Collects the videos of each note."""

    def __init__(self) -> None:
        self._by_failure: dict[str, list[str]] = defaultdict(list)
        self._by_sentence: dict[str, list[str]] = defaultdict(list)
        self._by_size: dict[tuple[int, int], list[str]] = defaultdict(list)
        self._by_setup: dict[object, list[str]] = defaultdict(list)
        self._setups: dict[object, tuple[int, Setup]] = {}  # with their numbers
        self._by_parts: dict[str, list[str]] = defaultdict(list)
        self._jumps: dict[str, list[int]] = {}
        self._by_doubt: dict[Doubt, dict[str, list[str]]] = defaultdict(
            dict
        )  # what it concerns in each video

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
        for doubt, concerned in oddities.doubts.items():
            self._by_doubt[doubt][name] = concerned
        if oddities.size:
            self._by_size[oddities.size].append(name)
        self._by_setup[placed.original].append(name)
        return self._setups.setdefault(placed.original, (len(self._setups) + 1, placed.setup))[0]

    def why_empty(self) -> str:
        causes = "; ".join(self._failures()[:MAX_CAUSES])
        return f"cannot measure {causes}" if causes else "there are no tracked videos"

    def on_doubts(self) -> dict[Doubt, str]:
        """Say for each cause of empty cells where it arises, and what settles it."""
        notes = {}
        for doubt, concerned in self._by_doubt.items():
            videos = [
                _with_frames(name, self._jumps[name]) if doubt is Doubt.DARTS else name for name in concerned
            ]
            names = listed(dict.fromkeys(name for own in concerned.values() for name in own))
            notes[doubt] = (UNSETTLED + ON_DOUBTS[doubt]).format(videos=_counted(videos), names=names)
        return notes

    def sentences(self, setups: TableSetups) -> list[str]:
        notes = [f"Left out {failure}." for failure in self._failures()]
        notes += self.on_doubts().values()
        notes += [
            sentence.format(_counted(names), names=listed(names))
            for sentence, names in self._by_sentence.items()
        ]
        may_dart = self._by_doubt.get(Doubt.DARTS, {})
        if jumps := [_with_frames(name, own) for name, own in self._jumps.items() if name not in may_dart]:
            notes.append(JUMPS.format(_counted(jumps)))
        if len(self._by_parts) > 1:
            parts = listed(f"{part} in {_counted(names)}" for part, names in self._by_parts.items())
            notes.append(f"The rows differ in what is measured: {parts}. Choose a part to compare them.")
        notes += self._on_stated(setups) + [DRAWN_ON_BUMP] * setups.is_drawn_on_bump
        if len(self._setups) > 1:
            each = listed(
                f"setup {n}{self._lacks(setup)} for {_counted(self._by_setup[original])}"
                for original, (n, setup) in self._setups.items()
            )
            notes.append(f"The videos differ in their setup: {each}.")
        return notes

    def _on_stated(self, setups: TableSetups) -> list[str]:
        """Say how a setup that names no video was used, if the videos differ."""
        if setups.assumed_video:
            differ = any(
                ON_PLACING[state] in self._by_sentence
                for state in ON_PLACING
                if state not in (WAITING, Finding.BUMPED)
            )
            return [ASSUMED.format(setups.assumed_video)] if differ else []
        if len(self._by_size) > 1 and is_in_pixels(setups.stated) and setups.stated.video_height is None:
            sizes = (f"{format_size(size)} in {_counted(names)}" for size, names in self._by_size.items())
            return [SIZES.format("; ".join(sizes))]
        return [UNCOMPARED] if setups.are_unrelated else []

    def _failures(self) -> list[str]:
        return [f"{_counted(names)}: {cause}" for cause, names in self._by_failure.items()]

    def _lacks(self, setup: Setup) -> str:
        """Say what other videos have and this setup has not, since that leaves cells of its rows empty."""
        lacking = [what for _, other in self._setups.values() for what in _parts_of(other) - _parts_of(setup)]
        return f" (no {' and no '.join(sorted(set(lacking)))})" if lacking else ""


def _parts_of(setup: Setup) -> set[str]:
    has = {"scale": has_unit(setup), "zones": bool(setup.zones)}
    return {what for what in has if has[what]}


def _with_frames(name: str, frames: list[int]) -> str:
    return f"{name} at frame {frames[0]}" + (f" and {len(frames) - 1} more" if len(frames) > 1 else "")


def _counted(names: list[str]) -> str:
    kind = "results" if all(name.endswith((".npz", ".csv", ".h5", ".slp")) for name in names) else "videos"
    return names[0] if len(names) == 1 else f"{len(names)} {kind} ({listed(names)})"
