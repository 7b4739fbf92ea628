"""The setup with which the table measures each video: the app's or a stated one, in its place."""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import astuple, replace
from pathlib import Path
from typing import NamedTuple

from retracker.media.folders import is_video
from retracker.media.video import probe
from retracker.study.table.placements import UNMOVED, Camera, Placing
from retracker.study.table.placer import Placer
from retracker.study.table.setups import Setup, is_in_pixels, overridden, placed_setup
from retracker.study.table.study_videos import StudyVideo
from retracker.study.table.video_setups import VideoSetup, places_of
from retracker.study.videos.following import known_video
from retracker.study.videos.output_names import HIDDEN

PLACING = Path(HIDDEN, "placing")  # beside the results


class PlacedSetup(NamedTuple):
    """The setup of one video."""

    setup: Setup  # in its pixels
    original: object  # equal for all videos of one setup, wherever that lies in each
    placing: Placing  # still waiting, if a video is missing


class TableSetups:
    """Raises ValueError if the video of the stated setup is not found."""

    def __init__(self, stated: Setup, videos: Iterable[StudyVideo], placer: Placer) -> None:
        videos = list(videos)
        self._stated = replace(stated, video=None)
        self._picture = _picture_of(stated, videos) if is_in_pixels(stated) else None
        self._placer = placer
        cameras = ((video.path, video.about.get("measuring", {}).get("camera")) for video in videos)
        self._cameras = [(path, Camera.from_json(camera)) for path, camera in cameras if camera]

    def of(self, video: StudyVideo | None) -> PlacedSetup:
        """None stands for tracks that are in memory. Raises ValueError or OSError."""
        file = _file_of(video) if video else None
        about = video.about if video else {}
        aspect = float(about.get("film", {}).get("pixel_aspect") or _pixel_aspect(file))
        own = VideoSetup.stored(about)
        if file is not None:
            own = own.placed(file, self._cameras, self._placer, aspect)
        names = {point["id"]: point["name"] or point["id"] for point in about.get("points", ())}
        stored = original = own.for_table(aspect, names)
        placing = Placing.OFF
        if own.camera is not None:
            original = placed_setup(stored, own.camera.placement.inverse(), aspect)
            is_settled = own.camera.dragged != UNMOVED or not is_in_pixels(stored)
            placing = Placing.OFF if is_settled else own.camera.placing
        stated = self._stated
        if self._picture is not None:
            stated, placing = self._placed(self._picture, file, aspect)
        original = overridden(original, self._stated)
        return PlacedSetup(overridden(stored, stated), _rounded(astuple(original)), placing)

    def _placed(self, picture: Path, file: Path | None, aspect: float) -> tuple[Setup, Placing]:
        if file is None:
            return self._stated, Placing.WAITING
        placement = self._placer.find(picture, file, places_of(self._stated, aspect))
        if placement is None:
            return self._stated, Placing.LOST
        placing = Placing.UNMOVED if placement == UNMOVED else Placing.MOVED
        return placed_setup(self._stated, placement, aspect), placing


def _picture_of(stated: Setup, videos: list[StudyVideo]) -> Path | None:
    """Find the video of a setup by its path, or else by its name in the study."""
    if stated.video is None:
        return None
    if (path := Path(stated.video)).is_file():
        return path
    files = [file for video in videos if (file := _file_of(video))]
    for depth in range(len(path.parts), 0, -1):
        if len(namesakes := [file for file in files if file.parts[-depth:] == path.parts[-depth:]]) == 1:
            return namesakes[0]
    advice = "state its present path, or no video to use the setup as it is in all"
    raise ValueError(f"{path}: the video in which the setup was made is not found; {advice}")


def _file_of(video: StudyVideo) -> Path | None:
    """Find the video's file, also for a result that is listed by itself."""
    path = video.path
    if path.suffix == ".npz":
        known = known_video(path)
        path = Path("" if known.has_other_contents(known.place) else known.place)
    return path if is_video(path) and path.is_file() else None


def _pixel_aspect(file: Path | None) -> float:
    with suppress(ValueError, OSError):
        return float(probe(file).pixel_aspect) if file else 1.0
    return 1.0


def _rounded(values: object) -> object:
    """Placing a setup and taking that back changes the last digits of its numbers."""
    if isinstance(values, tuple):
        return tuple(map(_rounded, values))
    return float(f"{round(values, 9):.7g}") if isinstance(values, float) else values
