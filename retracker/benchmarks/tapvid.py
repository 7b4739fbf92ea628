"""TAP-Vid DAVIS, Kinetics and RGB-Stacking, RoboTAP, and Kubric's validation set.

The first four follow the official code to the letter: ground truth is the stored number times 256, in
float64, and points outside the frame are as visible as the file says.
"""

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from pathlib import PurePosixPath

import numpy as np
import torch
from jaxtyping import Bool, Float64, UInt8

from retracker.benchmarks.orientations import ORIENTATIONS, ORIGINAL
from retracker.benchmarks.protocol import Scores, Tracked, locate, size_of
from retracker.benchmarks.tracking import (
    STRIDE,
    Resolution,
    TrackBenchmark,
    parse_resolution,
    size_text,
    tapvid_protocol,
    with_points,
)
from retracker.data.datasets.kubric import Kubric
from retracker.data.datasets.tapvid import TapVid
from retracker.geometry.coords import rescale
from retracker.media.image import as_video, resize_lanczos
from retracker.metrics.tracks import METRIC_SIZE, RETURNS
from retracker.types import Queries, VideoSample
from retracker.visualize.panels import spread_evenly

FAR = 1.5  # frame sizes from the frame's centre: twice as far as any annotation lies
FOUR_ORIENTATIONS = ", four orientations"  # in a protocol's input; items are then named video/orientation
PUBLIC = {  # title, number of videos and files of each set as it was published
    "davis": ("TAP-Vid DAVIS", 30, ["tapvid_davis.pkl"]),
    "rgb_stacking": ("TAP-Vid RGB-Stacking", 50, ["tapvid_rgb_stacking.pkl"]),
    "kinetics": ("TAP-Vid Kinetics", 1189, [f"{i:04d}_of_0010.pkl" for i in range(10)]),
    "robotap": ("RoboTAP", 265, [f"robotap_split{i}.pkl" for i in range(5)]),
}
AVAILABLE = {"kinetics": 1144}  # videos vanish from YouTube, so published results lack some as well


class ResizedBenchmark(TrackBenchmark):
    """Videos at 256 x 256; any other input size is a category of its own."""

    def __init__(self, name: str, title: str, resolution: Resolution) -> None:
        self.name, self.resolution = name, parse_resolution(resolution)
        text, standard = size_text(self.resolution), self.resolution == (METRIC_SIZE, METRIC_SIZE)
        other = f"{text} input: not to be compared with results at {METRIC_SIZE} x {METRIC_SIZE}"
        self.title = title if standard else f"{title}, {text} input"
        self.protocol = {
            **tapvid_protocol(self.query_mode),
            "category": "standard" if standard else other,
            "input": text,
            "resize": "none" if self.resolution is None else "PIL Lanczos on uint8, where the size differs",
        }

    def resize(self, frame: UInt8[np.ndarray, "H W 3"]) -> UInt8[np.ndarray, "h w 3"]:
        """A frame as the tracker sees it."""
        return frame if self.resolution is None else resize_lanczos(frame, self.resolution)


class TapVidBenchmark(ResizedBenchmark):
    """One of the four public sets, with its queries ``first`` or ``strided``.

    ``videos`` selects some of its videos by name, and ``max_frames`` the first frames of each. With
    ``four_orientations`` each video is four items, and each orientation a group.
    """

    def __init__(  # noqa: PLR0913 -- a yaml's keys, one for one
        self,
        name: str,
        root: str,
        needs: Sequence[str],
        subset: str,
        query_mode: str,
        resolution: Resolution,
        videos: Sequence[str] | None = None,
        max_frames: int | None = None,
        *,
        four_orientations: bool = False,
    ) -> None:
        if subset not in PUBLIC:
            raise ValueError(f"{name}: expected as subset one of {', '.join(PUBLIC)}, got {subset!r}")
        self.subset, self.query_mode = subset, query_mode
        title, num_videos, public_files = PUBLIC[subset]
        super().__init__(name, f"{title}, {query_mode}", resolution)
        storage, file = locate(root, needs, title)
        self.clips = TapVid(storage.where(file.rpartition("/")[0]), subset)
        if not len(self.clips):
            raise ValueError(f"{self.clips.storage.where(self.clips.files[0])}: has no videos")
        files = [PurePosixPath(video.file).stem for video in self.clips.videos]
        items = self._unique_names(files)
        self.selected = _indices_of(videos, items)
        self.items = [items[index] for index in self.selected]
        self.groups = [files[index] for index in self.selected] if subset == "robotap" else ()
        self.protocol["videos"] = f"{len(self)} of {num_videos}"
        if missing := self._missing_files(title, public_files):
            self.protocol["missing_files"] = ", ".join(missing)
        self.is_subset = len(self) < max(len(items), AVAILABLE.get(subset, num_videos))
        if len(self) != num_videos:
            self.title += f" ({self.protocol['videos']} videos)"
        if subset == "robotap" and query_mode == "first":  # here AJ_RD stands beside published values
            self.protocol["AJ_RD"] = RETURNS
        self._limit_frames(max_frames)
        self.orientations = [ORIGINAL] * len(self)  # of each item
        if not isinstance(four_orientations, bool):
            raise ValueError(f"{name}: expected four_orientations true or false, got {four_orientations!r}")
        if four_orientations:
            self._repeat_in_four_orientations()

    def _unique_names(self, files: Sequence[str]) -> list[str]:
        """The name of each video, after that of its file if it has a namesake."""
        names = [self.clips.title(index) for index in range(len(self.clips))]
        count = Counter(names)
        return [f"{file}/{n}" if count[n] > 1 else n for file, n in zip(files, names, strict=True)]

    def _missing_files(self, title: str, public_files: Sequence[str]) -> list[str]:
        """The public files that are not there. Raises ValueError if there is another file."""
        there = {PurePosixPath(path).name for path in self.clips.files}
        if others := there - set(public_files):
            raise ValueError(
                f"{self.clips.storage.where(min(others))}: is not of {title}, whose files are "
                f"{public_files[0]} to {public_files[-1]}"
            )
        return [file for file in public_files if file not in there]

    def _limit_frames(self, max_frames: int | None) -> None:
        """Shortened videos are easier, so they are a category of their own."""
        self.max_frames = max_frames
        if max_frames is None:
            return
        if not isinstance(max_frames, int) or max_frames < 2:
            raise ValueError(f"benchmark.max_frames: expected 2 or more, or null, got {max_frames!r}")
        self.is_subset = True
        self.title += f", first {max_frames} frames"
        self.protocol["input"] += f", first {max_frames} frames"  # so no published row counts as comparable
        self.protocol["category"] = "shortened videos: not to be compared with results on whole ones"

    def _repeat_in_four_orientations(self) -> None:
        """Published results are of the original videos alone, so these are a category of their own."""
        self.orientations = [name for name in ORIENTATIONS for _ in self.items]
        self.items = [f"{item}/{name}" for name in ORIENTATIONS for item in self.items]
        self.variants = len(ORIENTATIONS)
        self.selected *= self.variants
        self.groups = self.orientations
        self.title += FOUR_ORIENTATIONS
        self.protocol["input"] += FOUR_ORIENTATIONS
        self.protocol["category"] = "four orientations: not to be compared with published results"

    def read(self, index: int) -> VideoSample:
        """A video and its queries, each with the whole track that it was taken from."""
        video = self.selected[index]
        where = self.clips.where(video)
        frame_numbers = range(self.clips.num_frames(video))[: self.max_frames]
        stored = self.clips.annotated(video, frame_numbers, self.resize)
        visible = ~stored.hidden
        tracks = _checked(stored.points, visible, where) * stored.video.shape[:-3:-1]
        if self.query_mode == "strided":  # in the order of the official code: by frame, then by point
            strides, points = np.nonzero(visible[::STRIDE])
            frames = strides * STRIDE
        else:
            points = np.flatnonzero(visible.any(0))
            frames = visible[:, points].argmax(0)
        if not len(points):
            raise ValueError(f"{where}: no point is visible where queries are taken from")
        shown = torch.from_numpy(visible[:, points])
        clip = VideoSample(
            video=stored.video,
            queries=Queries(xy=torch.from_numpy(tracks[frames, points]), frame=torch.from_numpy(frames)),
            tracks=torch.from_numpy(tracks[:, points]),
            visible=shown,
            labelled=torch.ones_like(shown),
            located=shown,
            name=f"tapvid/{self.subset}/{self.items[index]}",
        )
        return ORIENTATIONS[self.orientations[index]](clip)


def _indices_of(videos: Sequence[str] | None, items: Sequence[str]) -> list[int]:
    """Where the named videos are among the items, in the items' order; None selects all."""
    if videos is None:
        return list(range(len(items)))
    if not isinstance(videos, Sequence) or isinstance(videos, str) or not videos:
        raise ValueError(f"benchmark.videos: expected a list such as [{items[0]}], or null, got {videos!r}")
    for name in videos:
        if name not in items:
            similar = get_close_matches(str(name), items, n=1, cutoff=0)[0]
            raise ValueError(f"benchmark.videos: there is no video {name!r}; did you mean {similar}?")
    return [index for index, name in enumerate(items) if name in videos]


def _checked(
    points: Float64[np.ndarray, "T N 2"], visible: Bool[np.ndarray, "T N"], where: str
) -> Float64[np.ndarray, "T N 2"]:
    """Points in [0, 1], with 0 for hidden ones without a position.

    Raises ValueError if a visible one has none, or if most lie so far outside that they must be in pixels.
    """
    known = np.isfinite(points).all(-1)
    lost = np.argwhere(visible & ~known)
    if len(lost):
        frame, point = lost[0]
        raise ValueError(
            f"{where}: point {point} is visible in frame {frame}, but its position is not a number"
        )
    far = np.abs(points[visible] - 0.5).max(-1, initial=0) > FAR
    if 2 * far.sum() > len(far):
        x, y = points[visible][far][0]
        raise ValueError(f"{where}: expected points in [0, 1], but visible ones are at ({x:g}, {y:g}) and so")
    return np.where(known[..., None], points, 0.0)


@dataclass(frozen=True, kw_only=True)
class KubricClip(VideoSample):
    """A recording, and how many of its tracks were left out."""

    tracks_left_out: int


class KubricBenchmark(ResizedBenchmark):
    """Kubric's validation recordings as CoTracker stores them; at most ``max_tracks`` of each.

    There is no official evaluator. A point outside the frame counts as hidden, as in the script that made
    the files; tracks that are not labelled in every frame are left out, and counted.
    """

    def __init__(
        self, name: str, root: str, needs: Sequence[str], max_tracks: int, resolution: Resolution
    ) -> None:
        if max_tracks < 1:
            raise ValueError(f"{name}: expected max_tracks of 1 or more, got {max_tracks}")
        super().__init__(name, "CoTracker-Kubric validation", resolution)
        self.max_tracks = max_tracks
        storage, folder = locate(root, needs, self.title)
        self.clips = Kubric(storage.where(folder), split=None)
        self.items = [clip.folder for clip in self.clips.clips]
        self.protocol |= {
            "tracks": f"at most {max_tracks}, spread evenly over those labelled in every frame",
            "outside_the_frame": "hidden",
            "videos": str(len(self)),
        }

    def read(self, index: int) -> KubricClip:
        clip = self.clips[index]
        usable = clip.labelled.all(0).nonzero()[:, 0]
        if not len(usable):
            where = self.clips.storage.where(self.clips.clips[index].labels)
            raise ValueError(f"{where}: has no track that is labelled in every frame")
        kept = with_points(clip, usable[spread_evenly(len(usable), self.max_tracks)].tolist())
        video = as_video([self.resize(frame) for frame in clip.video.permute(0, 2, 3, 1).numpy()])
        xy, tracks = (rescale(x, size_of(clip.video), size_of(video)) for x in (kept.queries.xy, kept.tracks))
        resized = replace(kept, video=video, queries=replace(kept.queries, xy=xy), tracks=tracks)
        return KubricClip(**vars(resized), tracks_left_out=clip.tracks.shape[1] - len(usable))

    def score(self, item: VideoSample, answer: Tracked) -> Scores:
        """TAP-Vid's metrics, and how many tracks are missing because their labels have gaps."""
        left_out = item.tracks_left_out if isinstance(item, KubricClip) else 0
        return {**super().score(item, answer), "tracks_left_out": float(left_out)}
