"""The setup with which the table measures each video: the app's or a stated one, in its place."""

from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from posixpath import splitext
from typing import NamedTuple

from retracker.media.cropping import crop_of, with_frame_size
from retracker.media.files import folded
from retracker.media.folders import is_video
from retracker.media.track_files import stored_pixel_aspect
from retracker.media.video import probe
from retracker.study.project.migrations import with_background
from retracker.study.project.records import Chosen
from retracker.study.results.following import known_video
from retracker.study.results.output_names import HIDDEN
from retracker.study.setup.links import SetupLink
from retracker.study.setup.placements import UNPLACED, EndBump
from retracker.study.setup.placer import Placer
from retracker.study.setup.setup_files import video_of
from retracker.study.setup.setups import (
    NO_SETUP,
    OF_ITS_VIDEO,
    Setup,
    is_matched,
    overridden,
    placed_setup,
    stated_in,
    with_default_axes,
    without,
)
from retracker.study.table.study_videos import StudyVideo
from retracker.types import VideoTracks

PLACING = Path(HIDDEN, "placing")  # beside the results


class PlacedSetup(NamedTuple):
    """The setup of one video."""

    setup: Setup  # in its pixels
    original: Setup  # equal for all videos of one setup, wherever that lies in each
    states: tuple[
        str, ...
    ] = ()  # of the links of the app's setup and the stated one, as far as they say anything
    doubted: tuple[bool, bool] = (False, False)  # whether the app's setup, and the stated one, do not hold
    drawn_height: int | None = None  # of the frames in which its zones were drawn
    end_bumps: tuple[EndBump, ...] = ()
    is_rate_stated: bool = False  # for all videos alike, and not for its camera

    @property
    def holds(self) -> bool:
        return not any(self.doubted)


class Frames(NamedTuple):
    """What is known of a video's frames."""

    file: Path | None = None
    height: int | None = None
    pixel_aspect: float = 1.0
    chosen: Chosen = Chosen()


class TableSetups:
    """Raises ValueError if the video of the stated setup is not found, or one that is ``confirmed``."""

    def __init__(
        self,
        stated: Setup,
        videos: Iterable[StudyVideo],
        placer: Placer,
        confirmed: Collection[str] | bool = False,
    ) -> None:
        self._videos = list(videos)
        self._placer = placer
        self._confirmed = _confirmed_names(confirmed, [video.name for video in self._videos])
        self._completed: dict[str, Setup] = {}
        self.assumed_video = ""  # the name of the one that a stated setup is taken to be of, if it names none
        self.is_drawn_on_bump = False  # the video that it names is bumped
        self.are_unrelated = False  # no video looks like most others
        self.stated = self._with_background(stated) if is_matched(stated) else stated

    def _with_background(self, stated: Setup) -> Setup:
        if stated.background is not None:
            return stated
        files = [(video, file) for video in self._videos if (file := _file_of(video))]
        if stated.video is not None:
            own = video_of(stated, [(video.name, file) for video, file in files])
            self.is_drawn_on_bump = self._placer.view(own).is_bumped
            return self._placer.drawn_on(stated, own)
        names = {file: video.name for video, file in files if video.result}
        if not names or (usual := self._placer.most_usual(list(names))) is None:
            self.are_unrelated = len(names) > 1
            return without(stated, OF_ITS_VIDEO)
        self.assumed_video = names[usual]
        return self._placer.drawn_on(stated, usual)

    def of(self, given: StudyVideo | VideoTracks) -> PlacedSetup:
        """Raises ValueError or OSError."""
        video = given if isinstance(given, StudyVideo) else None
        frames = _frames_of(given)
        frames = frames._replace(chosen=video.record.chosen) if video and video.record else frames
        is_confirmed = video is not None and video.name in self._confirmed
        stated = without(self.stated, OF_ITS_VIDEO)
        stored, link = self._stored(video)
        original = overridden(without(stored, OF_ITS_VIDEO), stated)

        # Of the app's setup, only what is not replaced needs its place.
        left = without(stored, stated_in(stated))
        link = self._placed(link, stored, frames, is_confirmed=is_confirmed) if is_matched(left) else link
        own = self._placed(SetupLink(), self.stated, frames, is_confirmed=is_confirmed)
        setup = overridden(
            without(link.in_video(stored, frames.height, frames.pixel_aspect), OF_ITS_VIDEO),
            placed_setup(stated, own.placement(self.stated, frames.height), frames.pixel_aspect),
        )
        states = [link.state(left), own.state(self.stated)]
        if is_confirmed:  # one option may confirm many, so the causes are still named
            states += [
                one.repair.finding for one in (link, own) if one.repair and one.repair.finding in UNPLACED
            ]
        doubted = not link.holds(left), not own.holds(self.stated)
        height = (self.stated if stated.zones else stored).video_height
        end_bumps = (
            own.placement(self.stated, frames.height)
            if stated.zones
            else link.placement(stored, frames.height)
        ).end_bumps
        if not any(doubted):
            drawn, used = (self.stated, own) if is_matched(stated) else (stored, link)
            setup = with_default_axes(setup, drawn, used.placement(drawn, frames.height), frames.pixel_aspect)
        named = tuple(filter(None, dict.fromkeys(states)))
        return PlacedSetup(setup, original, named, doubted, height, end_bumps, stated.fps is not None)

    def _stored(self, video: StudyVideo | None) -> tuple[Setup, SetupLink]:
        if video is None or (record := video.record) is None:
            return NO_SETUP, SetupLink()
        key = record.link.key
        if key not in self._completed:
            links = ((one.path, one.record.link) for one in self._videos if one.record)
            self._completed[key] = with_background(key, video.setup, links, self._placer)
        names = {point["id"]: point["name"] for point in record.points}
        return record.measuring.applied_to(self._completed[key], names), record.link

    def _placed(self, link: SetupLink, setup: Setup, frames: Frames, *, is_confirmed: bool) -> SetupLink:
        if frames.file is not None:
            link = link.placed(setup, frames.file, frames.pixel_aspect, frames.chosen, self._placer)
        return replace(link, repair=link.found) if is_confirmed and not link.holds(setup) else link


def _confirmed_names(confirmed: Collection[str] | bool, names: list[str]) -> set[str]:
    """A video may be given by a longer path, as a shell completes it, or without its ending."""
    if isinstance(confirmed, bool):
        return set(names) if confirmed else set()
    chosen = set()
    for given in [confirmed] if isinstance(confirmed, str) else confirmed:
        path = "/" + folded(str(given).replace("\\", "/"))
        if not (
            fitting := [
                name for name in names if path.endswith((f"/{folded(name)}", splitext(f"/{folded(name)}")[0]))
            ]
        ):
            raise ValueError(f"{given}: cannot be confirmed, as the table has no video of that name")
        chosen.add(max(fitting, key=len))
    return chosen


def _frames_of(video: StudyVideo | VideoTracks) -> Frames:
    if isinstance(video, VideoTracks):
        return Frames(pixel_aspect=video.pixel_aspect)
    file = _file_of(video)
    facts = video.record and video.record.video
    if facts and facts.pixel_aspect:
        return Frames(file, facts.height, facts.pixel_aspect)
    with suppress(ValueError, OSError):  # its tracks are measured all the same
        if file is not None:
            info = probe(file)
            return Frames(file, info.height, float(info.pixel_aspect))
    pixel_aspect = stored_pixel_aspect(video.result) if video.result else 1.0
    return Frames(None, facts.height if facts else None, pixel_aspect)


def _file_of(video: StudyVideo) -> Path | None:
    """Find the video's file, also for a result that is listed by itself."""
    path = video.path
    if path.suffix == ".npz":
        known = known_video(path)
        path = Path("" if known.has_other_contents(known.place) else known.place)
    if not (is_video(path) and path.is_file()):
        return None
    return with_frame_size(path, video.frame_size()) if crop_of(path) else path
