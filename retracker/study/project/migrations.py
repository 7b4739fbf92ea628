"""Earlier projects.

Up to version 7, each video has a copy of its setup in its own pixels. Up to version 8, the intervals that a
review has settled are only marked in the tracks; ``stored_tracks.py`` converts those marks.
"""

import json
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from operator import index
from pathlib import Path
from secrets import token_hex
from typing import Any

from retracker.media.files import sample_of
from retracker.media.labels.formats.project import videos_of
from retracker.study.project.intervals import covered
from retracker.study.project.points import Point
from retracker.study.project.records import PointEntry
from retracker.study.setup.entries import ON_ENTRY, setup_entries, setup_from
from retracker.study.setup.links import SetupLink
from retracker.study.setup.placements import IDENTITY, Finding, Placement, Similarity
from retracker.study.setup.placer import Placer
from retracker.study.setup.setups import IN_PIXELS, Setup, is_in_pixels, placed_setup, stated_in, without
from retracker.study.setup.zones import Polygon

WITH_CAMERAS, WITH_SETUPS = 7, 8  # the first versions in which videos share a setup, and store it once
IN_MEASURING = ("axes", "fps", "smoothing", "zones", "arena", "trial", "rest", "min_confidence")

Json = dict[str, Any]


def migrated(project: Json) -> Json:
    """Give the JSON of a project the present form. Raises one of ``UNREADABLE``."""
    if project["version"] >= WITH_SETUPS:
        return project
    videos = list(videos_of(project).values())
    own = list(map(_own_setup, videos))
    cameras = [video.get("measuring", {}).get("camera") for video in videos]
    if project["version"] < WITH_CAMERAS:
        cameras = _cameras_of_copies(videos, own)

    # A video whose copy has come to differ from the others of its camera keeps it, as its own.
    setups: dict[str, Setup] = {}
    links = [SetupLink()] * len(videos)
    for n in sorted(range(len(videos)), key=lambda n: _placement(cameras[n]) != IDENTITY):
        camera, key = cameras[n], token_hex(6)
        if camera and str(camera["key"]) not in setups:
            setups[str(camera["key"])] = _shared_setup(own[n], videos[n], camera, videos)
        if camera and _settings(setups[str(camera["key"])]) == _settings(own[n]):
            links[n] = _link(camera)
        elif stated_in(own[n]):
            setups[key], links[n] = own[n], SetupLink(key)

    first, *others = map(_video, videos, links, strict=True)
    return first | {"others": others, "setups": {key: setup_entries(setup) for key, setup in setups.items()}}


def with_earlier_answers(point: Point, entry: PointEntry) -> Point:
    """Give a point the intervals that its track marks, or that a study has noted if the track is lost."""
    if point.has_track:
        return point.with_marked_intervals()
    marked = point.track.copy()
    for intervals, is_visible in ((entry.get("approved", ()), True), (entry.get("dismissed", ()), False)):
        frames = covered(intervals, len(marked))
        marked["settled"][frames], marked["visible"][frames] = True, is_visible
    answered = replace(point, track=marked).with_marked_intervals().answered
    return replace(point, answered=replace(answered, seen=None))


def with_background(
    key: str, setup: Setup, videos: Iterable[tuple[Path, SetupLink]], placer: Placer
) -> Setup:
    """Give a migrated setup the background of its video, or else of one in which it was found unmoved."""
    if setup.background is not None or not setup.video_sample:
        return setup
    videos = list(videos)
    own = (path for path, _ in videos if path.is_file() and sample_of(path) == setup.video_sample)
    unmoved = (
        path for path, link in videos if link.key == key and link.found == Placement() and path.is_file()
    )
    with suppress(ValueError, OSError, StopIteration):  # it stays where it was found, and waits in the others
        return placer.drawn_on(setup, next(chain(own, unmoved)))
    return setup


def _video(video: Json, link: SetupLink) -> Json:
    measuring = video.get("measuring", {})
    of_points = {name: measuring.get(name, ()) for name in ("angles", "distances")}
    of_points["axes"] = measuring["axes"] if _follows_point(measuring) else None
    first, last = map(int, video["frames"]) if video["frames"] else (0, None)
    chosen = first or None, None if last is None or last + 1 == video["film"]["num_frames"] else last
    return video | {"setup": link.to_json(), "chosen": chosen, "measuring": of_points}


def _own_setup(video: Json) -> Setup:
    measuring = video.get("measuring", {})
    entries = {name: measuring.get(name) for name in IN_MEASURING}
    if _follows_point(measuring):
        entries["axes"] = None
    if ruler := video["ruler"]:
        entries["scale"] = {"ends": [ruler["start"], ruler["end"]], "length": ruler["length"]}
        entries["scale"] |= {"unit": ruler["unit"], "pixel_aspect": video["film"].get("pixel_aspect")}
    if (trial := entries["trial"]) and trial.get("start_s") is None:
        entries["trial"] = trial | {"start_s": ON_ENTRY}

    # Release 0.7.0 has accepted sides that cross.
    entries["zones"] = [zone | {"may_cross": True} for zone in entries["zones"] or ()]
    setup = setup_from(entries)
    zones = [
        replace(one, may_cross=one.sides_cross) if isinstance(one, Polygon) else one for one in setup.zones
    ]
    return replace(setup, zones=zones)


def _follows_point(measuring: Json) -> bool:
    return bool(measuring.get("axes")) and type(measuring["axes"]["origin"]) is int


def _cameras_of_copies(videos: list[Json], own: list[Setup]) -> list[Json | None]:
    """Make one setup of the equal copies that release 0.7.0 has stored. It stays where it is in each."""
    copies = defaultdict(list)
    for n, (video, setup) in enumerate(zip(videos, own, strict=True)):
        if is_in_pixels(setup) and not _follows_point(video.get("measuring", {})):
            copies[video["film"]["height"], video["film"]["width"], json.dumps(setup_entries(setup))].append(
                n
            )
    cameras: list[Json | None] = [None] * len(videos)
    for (height, _, _), numbers in copies.items():
        camera = {
            "key": token_hex(6),
            "picture": "",
            "height": height,
            "follows": False,
            "placing": "waiting",
        }
        for n in numbers if len(numbers) > 1 else ():
            cameras[n] = camera | {"found": IDENTITY.to_json(), "dragged": IDENTITY.to_json()}
    return cameras


def _shared_setup(own: Setup, video: Json, camera: Json, videos: list[Json]) -> Setup:
    """Take a copy back to the video that it was drawn in. Whoever opens the study adds the background."""
    back = Placement.of(_placement(camera).inverse())
    setup = placed_setup(own, back, float(video["film"].get("pixel_aspect") or 1))
    sample = str(camera["picture"])
    names = (one["film"]["name"] for one in videos if sample and one["film"].get("sample") == sample)
    return replace(
        setup,
        follows_camera=camera["follows"] is True,
        video=next(names, None),
        video_sample=sample or None,
        video_height=max(1, index(camera["height"])),
    )


def _link(camera: Json) -> SetupLink:
    key, found = str(camera["key"]), Similarity.from_json(camera["found"])
    placement = None if camera["placing"] == "waiting" else Placement.of(found, Finding(camera["placing"]))
    is_dragged = Similarity.from_json(camera["dragged"]) != IDENTITY
    return SetupLink(key, placement, Placement.of(_placement(camera), Finding.MOVED) if is_dragged else None)


def _placement(camera: Json | None) -> Similarity:
    if not camera:
        return IDENTITY
    return Similarity.from_json(camera["dragged"]).after(Similarity.from_json(camera["found"]))


def _settings(setup: Setup) -> tuple:
    """All of a copy that placing has not changed."""
    entries = setup_entries(without(setup, IN_PIXELS))
    return [entries.get(name) for name in IN_MEASURING], [zone.name for zone in setup.zones]
