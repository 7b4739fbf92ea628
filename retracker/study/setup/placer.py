"""Finding where a setup lies in a video, and keeping what that has cost."""

import json
from base64 import b64decode, b64encode
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cached_property, lru_cache
from hashlib import sha256
from pathlib import Path
from threading import RLock
from typing import Any, NamedTuple

import numpy as np
from torch import nn

from retracker.checkpoint import load
from retracker.defaults import usual_defaults
from retracker.media.cropping import crop_of
from retracker.media.files import existing_file, sample_of, write_text
from retracker.media.video import probe
from retracker.study.setup.backgrounds import WHOLE, Part, background_of, decoded, sampled_frames
from retracker.study.setup.bumps import end_bumps, steady_frames
from retracker.study.setup.comparison import NOTHING_DRAWN, Comparison, Layout
from retracker.study.setup.edges import Scene
from retracker.study.setup.motions import proposed_motions
from retracker.study.setup.placements import IDENTITY, EndBump, Finding, Placement, Similarity
from retracker.study.setup.setups import Setup, holds, shapes_of
from retracker.study.setup.zones import Circle

METHOD = 5  # raise it when backgrounds are made or compared in another way
KEPT_BACKGROUNDS = 16  # in memory
MAX_COMPARED = 9  # videos of a study, among which the most usual one is looked for
SAME_SHAPE = 0.01  # radians between two frames' diagonals; a smaller copy's sides are rounded
DAMAGED = (OSError, ValueError, LookupError, TypeError)  # what reading a cached file may raise


class View(NamedTuple):
    """What a video shows most of the time."""

    background: bytes
    height: int  # of its frames
    is_bumped: bool  # in its middle
    end_bumps: tuple[EndBump, ...]


class Placer:
    """Places setups in videos. Several threads may share one. Methods raise ValueError or OSError for a video
    that cannot be read.

    Backgrounds, the matcher's motions and the latest placements are kept in ``folder``, if it can be written.
    Only the last depend on the setup, so redrawing a zone costs no matching.
    """

    def __init__(self, folder: Path | None) -> None:
        self._folder = folder
        self._lock = RLock()  # one video at a time, so that none is matched twice
        self._pairs: dict[str, dict[str, Any]] = {}
        self._kept_view = lru_cache(KEPT_BACKGROUNDS)(self._read_view)

    def view(self, video: Path, part: Part = WHOLE) -> View:
        """The frames that the user has chosen are looked at by themselves only if they may avoid a bump."""
        sample = _name_of(video)
        with self._lock:
            whole = self._kept_view(video, sample, WHOLE)
            return self._kept_view(video, sample, tuple(part)) if whole.is_bumped else whole

    def drawn_on(self, setup: Setup, video: Path, part: Part = WHOLE) -> Setup:
        """Note that a setup is in the pixels of this video, after which it no longer needs the file."""
        view = self.view(video, part)
        return replace(
            setup, video_sample=sample_of(video), video_height=view.height, background=view.background
        )

    def place(self, setup: Setup, video: Path, pixel_aspect: float, part: Part = WHOLE) -> Placement:
        """Place a setup that has a background. One without is of this video, which may have been bumped."""
        name = f"{_hash(setup.background or b'')}-{_name_of(video)}"
        basis = basis_of(setup, part)
        with self._lock:
            pair = self._pairs.setdefault(name, self._pairs.get(name) or self._recall(name))
            with suppress(*DAMAGED):
                if (known := Placement.from_json(pair["placement"])).basis == basis:
                    return known
            view = self.view(video, part)
            placement = self._compare(setup, view, pixel_aspect, pair)
            placement = replace(placement, basis=basis, end_bumps=view.end_bumps)
            if view.is_bumped and holds(setup, placement.finding):
                placement = replace(placement, finding=Finding.BUMPED)
            pair["placement"] = placement.to_json()
            self._remember(name, pair)
        return placement

    def most_usual(self, videos: Sequence[Path]) -> Path | None:
        """Find the first video that looks like most of them. None if most are of other scenes."""
        chosen = [videos[n] for n in np.unique(np.linspace(0, len(videos) - 1, MAX_COMPARED).astype(int))]
        name = _hash(" ".join(map(sample_of, chosen)).encode())
        with suppress(*DAMAGED):
            return None if (number := self._recall(name)["usual"]) is None else chosen[number]
        setups = {}
        for video in chosen:
            with suppress(ValueError, OSError):  # the table names it
                setups[video] = self.drawn_on(Setup(), video)
        usual = self._first_of_largest_group(setups)
        self._remember(name, {"usual": usual and chosen.index(usual)})
        return usual

    def _first_of_largest_group(self, setups: dict[Path, Setup]) -> Path | None:
        groups: list[tuple[Scene, list[Path]]] = []
        for video, setup in setups.items():
            scene = Scene(decoded(setup.background or b""))
            alike = (
                own
                for first, own in groups
                if setups[own[0]].video_height == setup.video_height and Comparison(first, scene).unmoved()
            )
            if (group := next(alike, None)) is None:
                groups.append((scene, group := []))
            group.append(video)
        largest = max((group for _, group in groups), key=len, default=[])
        others = (video for video in setups if video not in largest and 2 * len(largest) <= len(setups))
        findings = [self.place(setups[largest[0]], video, 1.0).finding for video in others]
        num_alike = len(largest) + sum(finding is not Finding.LOST for finding in findings)
        return largest[0] if 2 * num_alike > len(setups) else None

    def _compare(self, setup: Setup, view: View, pixel_aspect: float, pair: dict[str, Any]) -> Placement:
        """Compare two backgrounds, but take and give the pixels of their videos."""
        height = setup.video_height or view.height
        resized = Similarity(view.height / height)
        if setup.background in (None, view.background):
            return Placement.of(resized)
        first, second = Scene(decoded(setup.background or b"")), Scene(decoded(view.background))
        is_copy = abs(np.angle(first.extent / second.extent)) < SAME_SHAPE  # else it may be cropped
        still = [resized, IDENTITY] if is_copy else [IDENTITY, resized]
        to_first = Similarity(first.extent.imag / height)
        to_second = Similarity(second.extent.imag / view.height)
        exact = {to_second.after(one).after(to_first.inverse()): one for one in still}

        def propose(first: Scene, other: Scene) -> list[Similarity]:
            key = f"{'motions' if other is second else 'mirrored motions'} {_hash(view.background)}"
            with suppress(*DAMAGED):
                return list(map(Similarity.from_json, pair[key]))
            motions = self._propose(first, other)
            pair[key] = [motion.to_json() for motion in motions]
            return motions

        def in_videos(motion: Similarity) -> Similarity:
            return exact.get(motion, to_second.inverse().after(motion).after(to_first))

        found = Comparison(first, second, _layout(setup, pixel_aspect, to_first), list(exact)).placement(
            propose
        )
        return replace(found, camera=in_videos(found.camera), box=in_videos(found.box))

    def _read_view(self, video: Path, sample: str, part: Part) -> View:
        name = sample if part == WHOLE else f"{sample}-{part[0]}-{part[1]}"
        with suppress(*DAMAGED):
            known = self._recall(name)
            decoded(background := b64decode(known["background"]))
            bumps = tuple(map(EndBump.from_json, known["end_bumps"]))
            return View(background, int(known["height"]), known["is_bumped"] is True, bumps)
        frames = sampled_frames(video, part)
        steady, is_bumped = steady_frames(frames, self._propose)
        height = probe(video).height
        bumps, is_bumped = ((), True) if is_bumped else end_bumps(video, part, steady, height, self._propose)
        view = View(background_of(steady), height, is_bumped, bumps)
        texts = {"background": b64encode(view.background).decode(), "end_bumps": [b.to_json() for b in bumps]}
        self._remember(name, view._asdict() | texts)
        return view

    def _propose(self, first: Scene, second: Scene) -> list[Similarity]:
        return proposed_motions(self._model, first, second)

    @cached_property
    @usual_defaults()
    def _model(self) -> nn.Module:
        return load("tiny")

    def _recall(self, name: str) -> dict[str, Any]:
        with suppress(*DAMAGED):
            return (
                dict(json.loads((self._folder / f"{name}-{METHOD}.json").read_bytes()))
                if self._folder
                else {}
            )
        return {}

    def _remember(self, name: str, entries: dict[str, Any]) -> None:
        with suppress(OSError):
            if self._folder is not None:
                write_text(self._folder / f"{name}-{METHOD}.json", json.dumps(entries))


def basis_of(setup: Setup, part: Part) -> str:
    """Hash all that a placement depends on besides its video."""
    outlines = [shape.outline for shape in shapes_of(setup)]
    drawn = setup.background and (setup.video_height, setup.arena is None, outlines)
    return _hash(repr((METHOD, *part, drawn)).encode() + (setup.background or b""))


def _layout(setup: Setup, pixel_aspect: float, to_background: Similarity) -> Layout:
    def places(positions: list[Sequence[float]]) -> np.ndarray:
        return to_background(np.array([complex(x * pixel_aspect, y) for x, y in positions], complex))

    if not (shapes := shapes_of(setup)):
        return NOTHING_DRAWN
    outline = [xy for shape in ([setup.arena] if setup.arena else shapes) for xy in shape.outline]
    anchors = [
        xy for shape in shapes for xy in ([shape.centre] if isinstance(shape, Circle) else shape.outline)
    ]
    return Layout(places(outline), setup.arena is not None, places(anchors))


def _name_of(video: Path) -> str:
    """Under this name, what was found in a video's frames is kept."""
    return sample_of(existing_file(video))[:24] + ("-cropped" if crop_of(video) else "")


def _hash(content: bytes) -> str:
    return sha256(content).hexdigest()[:24]
