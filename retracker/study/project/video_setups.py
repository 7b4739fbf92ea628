"""A video's setup as a project holds it: in that video's own pixels, with the camera that it is shared by."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from jaxtyping import Complex

from retracker.media.units import Scale
from retracker.study.project.clips import Ruler
from retracker.study.project.measuring import Measuring
from retracker.study.setup.placements import UNMOVED, Camera, Placement, Placing
from retracker.study.setup.placer import Placer
from retracker.study.setup.setups import Setup, placed_setup, shapes_of

# What belongs to a setup besides the scale: fields of ``Measuring``, and what the user is told.
OF_A_CAMERA = {
    "axes": "axes",
    "fps": "frame rate",
    "smoothing": "smoothing",
    "zones": "zones",
    "arena": "arena",
    "trial": "trial",
    "rest": "rest",
    "min_confidence": "cut-off",
}


class CameraVideo(NamedTuple):
    """A video by which others may be placed."""

    path: Path
    sample: str
    camera: Camera | None


class VideoSetup(NamedTuple):
    """How one video is measured."""

    ruler: Ruler | None = None
    measuring: Measuring = Measuring()

    @staticmethod
    def stored(about: Mapping[str, Any]) -> VideoSetup:
        keys = [point["id"] for point in about.get("points", ())]
        ruler = Ruler.of(**about["ruler"]) if about.get("ruler") else None
        return VideoSetup(ruler, Measuring.stored(about.get("measuring", {}), keys))

    @property
    def camera(self) -> Camera | None:
        return self.measuring.camera

    @property
    def shared(self) -> dict[str, Any]:
        """Those of its choices that other videos can have, too."""
        return {field: getattr(self.measuring, field) for field in OF_A_CAMERA}

    def with_camera(self, camera: Camera | None) -> VideoSetup:
        return self._replace(measuring=replace(self.measuring, camera=camera))

    def moved_to(self, camera: Camera, pixel_aspect: float) -> VideoSetup:
        """Give it the place that it has in another video of its camera."""
        assert self.camera is not None
        if camera.placement == self.camera.placement:
            return self.with_camera(camera)
        change = camera.placement.after(self.camera.placement.inverse())
        return self.moved_by(change, pixel_aspect).with_camera(camera)

    def moved_by(self, change: Placement, pixel_aspect: float) -> VideoSetup:
        """Raises ValueError if that leaves nothing of the ruler."""
        moved = placed_setup(Setup(**self.shared), change, pixel_aspect)
        measuring = replace(self.measuring, axes=moved.axes, zones=tuple(moved.zones), arena=moved.arena)
        if (ruler := self.ruler) is not None:
            start, end = (change.of_position(xy, pixel_aspect) for xy in (ruler.start, ruler.end))
            ruler = Ruler.of(start, end, ruler.length, ruler.unit)
        return VideoSetup(ruler, measuring)

    def placed(
        self, video: Path, others: Iterable[CameraVideo], placer: Placer, pixel_aspect: float
    ) -> VideoSetup:
        """Find its place, if it waits for that. It waits on without a video to compare it with.

        Raises ValueError or OSError if a video cannot be read.
        """
        own = self.camera
        if own is None or not own.is_waiting or not video.is_file():
            return self
        for picture, found in _anchors(own, others):
            there = self.moved_to(replace(own, found=found), pixel_aspect)
            ends = [there.ruler.start, there.ruler.end] if there.ruler else []
            step = placer.find(picture, video, places_of(Setup(**there.shared), pixel_aspect, ends))
            if step is None:
                return self.with_camera(replace(own, placing=Placing.LOST))
            placing = Placing.UNMOVED if step == found == UNMOVED else Placing.MOVED
            return self.moved_to(replace(own, placing=placing, found=step.after(found)), pixel_aspect)
        return self

    def for_table(self, pixel_aspect: float, names: Mapping[int, str | int]) -> Setup:
        """``names`` says what the result calls each point, as it may number them otherwise than the app."""
        scale = None
        if self.ruler:
            scale = Scale.between(*self.ruler, pixel_aspect)
        elif pixel_aspect != 1:
            scale = Scale(unit_per_px=1.0, unit="px", pixel_aspect=pixel_aspect)
        axes = self.measuring.axes
        if axes is not None and isinstance(axes.origin, int):
            axes = replace(axes, origin=names[axes.origin])
        settings: dict[str, Any] = self.shared | {"scale": scale, "axes": axes}
        return Setup(**settings)


def _anchors(camera: Camera, videos: Iterable[CameraVideo]) -> Iterator[tuple[Path, Placement]]:
    """Yield the video of a camera's picture, and then those in which its setup has been found."""
    videos = list(videos)
    for video in videos:
        if video.sample == camera.picture != "" and video.path.is_file():
            yield video.path, UNMOVED
    for path, _, own in videos:
        if (
            own
            and own.key == camera.key
            and own.placing in (Placing.UNMOVED, Placing.MOVED)
            and path.is_file()
        ):
            yield path, own.found


def places_of(setup: Setup, pixel_aspect: float, more: Iterable[Any] = ()) -> Complex[np.ndarray, " K"]:
    """List where a setup lies in its picture, with some more positions, in square pixels."""
    positions = [*more, *(xy for shape in shapes_of(setup) for xy in shape.outline)]
    return np.array([complex(x * pixel_aspect, y) for x, y in positions], complex)
