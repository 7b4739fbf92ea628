"""The setup with which the table measures each video: the app's or a stated one, in its place."""

from collections.abc import Iterable
from contextlib import suppress
from dataclasses import astuple, replace
from pathlib import Path
from typing import NamedTuple

from retracker.media.files import sample_of
from retracker.media.folders import is_video
from retracker.media.video import probe
from retracker.study.project.video_setups import CameraVideo, VideoSetup, places_of
from retracker.study.results.following import known_video
from retracker.study.results.output_names import HIDDEN
from retracker.study.setup.placements import UNMOVED, Camera, Placing
from retracker.study.setup.placer import Placer
from retracker.study.setup.setups import Setup, is_in_pixels, left_by, overridden, placed_setup
from retracker.study.table.study_videos import StudyVideo

PLACING = Path(HIDDEN, "placing")  # beside the results


class PlacedSetup(NamedTuple):
    """The setup of one video."""

    setup: Setup  # in its pixels
    original: object  # equal for all videos of one setup, wherever that lies in each
    placing: Placing | None = None  # still waiting, if a video is missing; None if it is not to be placed
    is_dragged: bool = False


class TableSetups:
    """Raises ValueError if the video of the stated setup is not found."""

    def __init__(self, stated: Setup, videos: Iterable[StudyVideo], placer: Placer) -> None:
        videos = list(videos)
        self._stated = replace(stated, video=None, video_sample=None)
        self._picture = _picture_of(stated, videos) if is_in_pixels(stated) else None
        self._placer = placer
        self._videos = [_camera_video(video) for video in videos if video.about]

    def of(self, video: StudyVideo | None) -> PlacedSetup:
        """None stands for tracks that are in memory. Raises ValueError or OSError."""
        file = _file_of(video) if video else None
        about = video.about if video else {}
        aspect = float(about.get("film", {}).get("pixel_aspect") or _pixel_aspect(file))
        own = VideoSetup.stored(about)
        if file is not None:
            own = own.placed(file, self._videos, self._placer, aspect)
        names = {point["id"]: point["name"] or point["id"] for point in about.get("points", ())}
        stored = own.for_table(aspect, names)

        camera = own.camera
        original = placed_setup(stored, camera.placement.inverse(), aspect) if camera else stored
        original_numbers = _rounded(astuple(overridden(original, self._stated)))
        if self._picture is not None:
            stated, placing = self._placed(self._picture, file, aspect)
            return PlacedSetup(overridden(stored, stated), original_numbers, placing)
        setup = overridden(stored, self._stated)
        if camera is None or not is_in_pixels(left_by(self._stated, stored)):
            return PlacedSetup(setup, original_numbers)
        is_matched = camera.follows and not camera.is_dragged
        return PlacedSetup(setup, original_numbers, camera.placing if is_matched else None, camera.is_dragged)

    def _placed(self, picture: Path, file: Path | None, aspect: float) -> tuple[Setup, Placing]:
        if file is None:
            return self._stated, Placing.WAITING
        placement = self._placer.find(picture, file, places_of(self._stated, aspect))
        if placement is None:
            return self._stated, Placing.LOST
        placing = Placing.UNMOVED if placement == UNMOVED else Placing.MOVED
        return placed_setup(self._stated, placement, aspect), placing


def _camera_video(video: StudyVideo) -> CameraVideo:
    camera = video.about.get("measuring", {}).get("camera")
    return CameraVideo(video.path, video.about["film"].get("sample", ""), camera and Camera.from_json(camera))


def _picture_of(stated: Setup, videos: list[StudyVideo]) -> Path | None:
    """Find the video of a setup by its path, by its name in the study, or else by its contents."""
    if stated.video is None:
        return None
    path, sample = Path(stated.video), stated.video_sample or ""
    files = [file for video in videos if (file := _file_of(video))]
    named = path if path.is_file() else _namesake(path, files)
    if named and sample_of(named).startswith(sample):
        return named
    same = next((file for file in files if sample and sample_of(file).startswith(sample)), None)
    if named:
        advice = f"name {same or 'that one'}, or remove video_sample if the setup is right in this one"
        raise ValueError(f"{named}: is another file than the video in which the setup was made; {advice}")
    if same is None:
        advice = "state its present path, or no video to use the setup as it is in all"
        raise ValueError(f"{path}: the video in which the setup was made is not found; {advice}")
    return same


def _namesake(path: Path, files: list[Path]) -> Path | None:
    """Find the only file whose path ends most like this one."""
    for depth in range(len(path.parts), 0, -1):
        if len(alike := [file for file in files if file.parts[-depth:] == path.parts[-depth:]]) == 1:
            return alike[0]
    return None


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
