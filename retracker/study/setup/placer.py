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
from retracker.media.files import existing_file, sample_of, write_text
from retracker.media.video import probe
from retracker.study.setup.backgrounds import background_of, decoded, sampled_frames
from retracker.study.setup.bumps import steady_beginning
from retracker.study.setup.comparison import NOTHING_DRAWN, Comparison, Layout
from retracker.study.setup.edges import Scene
from retracker.study.setup.motions import proposed_motions
from retracker.study.setup.placements import IDENTITY, Finding, Placement, Similarity
from retracker.study.setup.setups import Setup, holds, shapes_of
from retracker.study.setup.zones import Circle

METHOD = 3  # raise it when backgrounds are made or compared in another way
KEPT_BACKGROUNDS = 16  # in memory
MAX_COMPARED = 9  # videos of a study, among which the most usual one is looked for
DAMAGED = (OSError, ValueError, LookupError, TypeError)  # what reading a cached file may raise


class View(NamedTuple):
    """What a video shows at its beginning."""

    background: bytes
    height: int  # of its frames
    is_bumped: bool  # it shows something else later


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
        self._view = lru_cache(KEPT_BACKGROUNDS)(self._read_view)

    def drawn_on(self, setup: Setup, video: Path) -> Setup:
        """Note that a setup is in the pixels of this video, after which it no longer needs the file."""
        sample = sample_of(existing_file(video))
        with self._lock:
            view = self._view(video, sample)
        return replace(setup, video_sample=sample, video_height=view.height, background=view.background)

    def place(self, setup: Setup, video: Path, pixel_aspect: float) -> Placement:
        """Place a setup that has a background. One without is of this video, which may have been bumped."""
        sample, basis = sample_of(existing_file(video)), basis_of(setup)
        name = f"{_hash(setup.background or b'')}-{sample[:24]}"
        with self._lock:
            pair = self._pairs.setdefault(name, self._pairs.get(name) or self._recall(name))
            with suppress(*DAMAGED):
                if (known := Placement.from_json(pair["placement"])).basis == basis:
                    return known
            view = self._view(video, sample)
            placement = self._compare(setup, view, pixel_aspect, pair)
            is_bumped = view.is_bumped and holds(setup, placement.finding)
            placement = replace(
                placement, basis=basis, finding=Finding.BUMPED if is_bumped else placement.finding
            )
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
        still = [Similarity(view.height / height), IDENTITY]  # a smaller copy, or one that is cropped
        if setup.background in (None, view.background):
            return Placement.of(still[0])
        first, second = Scene(decoded(setup.background or b"")), Scene(decoded(view.background))
        to_first = Similarity(first.extent.imag / height)
        to_second = Similarity(second.extent.imag / view.height)
        exact = {to_second.after(one).after(to_first.inverse()): one for one in still}

        def propose(first: Scene, other: Scene) -> list[Similarity]:
            key = "motions" if other is second else "mirrored_motions"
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

    def _read_view(self, video: Path, sample: str) -> View:
        with suppress(*DAMAGED):
            known = self._recall(sample[:24])
            decoded(background := b64decode(known["background"]))
            return View(background, int(known["height"]), known["is_bumped"] is True)
        frames = sampled_frames(video)
        num_steady, is_bumped = steady_beginning(frames, self._propose)
        view = View(background_of(frames[:num_steady]), probe(video).height, is_bumped)
        self._remember(sample[:24], view._asdict() | {"background": b64encode(view.background).decode()})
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


def basis_of(setup: Setup) -> str:
    """Hash all of a setup that its placement depends on."""
    if setup.background is None:
        return str(METHOD)
    outlines = [shape.outline for shape in shapes_of(setup)]
    drawn = METHOD, setup.video_height, setup.arena is None, outlines
    return _hash(repr(drawn).encode() + setup.background)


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


def _hash(content: bytes) -> str:
    return sha256(content).hexdigest()[:24]
