"""Pseudo-labels of videos from the consensus of several trackers ("teachers").

A teacher tracks a point from its query to both ends of the clip, and back from the last frame in which it is
visible. Only the part of a track that leads back to the query is verified.
"""

import hashlib
import json
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import cast

import cv2
import numpy as np
import torch
import torch.nn.functional as F
from jaxtyping import Bool, Float, Int, UInt8
from torch import Tensor

from retracker.benchmarks.batches import Job, demand_of, in_batches
from retracker.benchmarks.protocol import NamedMethod, Tracked, Tracker
from retracker.data.recordings import in_frame
from retracker.data.stored_videos import length_of
from retracker.geometry.coords import rescale, scale_256
from retracker.labelling.films import Cutting, cut_film
from retracker.matching.matcher import corner_points, grid_points
from retracker.media.files import sample_of, write_npz, write_text
from retracker.media.folders import is_video
from retracker.media.image import sample_frames
from retracker.media.listing import Folder, LocalTree
from retracker.media.resizing import finest_size, resize
from retracker.media.series import natural_order
from retracker.media.sources import FrameSource, open_frames
from retracker.media.video import has_packets_of_one_size
from retracker.media.video_writer import write_video
from retracker.types import TensorStruct, stack, where
from retracker.visualize.drawing import to_array

HASHED_BYTES = 2**16  # at both ends of a compressed video's file: with its size, they identify it
FPS = 12.0  # of clips whose video has no frame rate
CORNERS, MOVING = 0.5, 0.25  # shares of the points; the rest is spread evenly
OVERSAMPLING = 3  # times as many corners are found as are taken: the strongest alone would cluster
QUERY_TIMES = (0.0, 0.33, 0.67)  # where in a clip queries are, as shares of it
JITTER = 0.1  # of the clip: random shift of those frames
BLOCK_PX, MIN_TEXTURE = 5, 2e-3  # of the structure tensor; of the frame's largest smaller eigenvalue
FLOW_PX = 320  # side of the frames between which motion is looked for
FLOW_STRIDE = 2  # frames between them
RETURN_PX = 8.0  # px of the clip: closer to the start than this, a point has come back
CYCLE_TEXTURE = 0.01  # as MIN_TEXTURE, of points that are measured
# Why a position is kept or rejected; the first that applies counts.
VERDICTS = {
    "kept": "labelled",
    "short": "the point is confirmed in too few frames",
    "unseen": "no teacher sees the point",
    "no way back": "tracked back, it does not return",
    "too few": "too few teachers confirm it",
    "disputed": "teachers disagree",
}


@dataclass(frozen=True, kw_only=True)
class Agreement:
    """How many teachers must agree on a position, and in how many frames."""

    agree_px: float  # at 256 scale: maximum distance from the median of the verified teachers
    quorum: int  # so many must be that close; and they must outnumber the verified ones that are not
    least_frames: int  # a point labelled in fewer frames, its query included, is left out

    def __post_init__(self) -> None:
        if self.agree_px <= 0 or self.quorum < 1 or self.least_frames < 2:
            raise ValueError(
                "expected agreement within more than 0 px, a quorum of at least 1 and 2 frames or more, "
                f"got {self.agree_px}, {self.quorum} and {self.least_frames}"
            )


@dataclass(frozen=True, kw_only=True)
class Checks:
    """Thresholds of the cycle-consistency check."""

    cycle_px: float  # at 256 scale: maximum distance between the forward and the backward track
    confidence: float  # minimum for a point to count as visible
    attempts: int  # backward passes; each retry starts from half as far

    def __post_init__(self) -> None:
        if self.cycle_px <= 0 or not 0 <= self.confidence <= 1 or self.attempts < 1:
            raise ValueError(
                "expected a cycle error above 0 px, a confidence in [0, 1] and at least 1 attempt, "
                f"got {self.cycle_px}, {self.confidence} and {self.attempts}"
            )


@dataclass(frozen=True, kw_only=True)
class Labels(TensorStruct):
    """Pseudo-labels of a clip, as in a VideoSample; located points are visible."""

    tracks: Float[Tensor, "T N 2"]  # px; 0 where not located
    visible: Bool[Tensor, "T N"]
    labelled: Bool[Tensor, "T N"]
    located: Bool[Tensor, "T N"]


@dataclass(frozen=True, kw_only=True)
class TeacherTracks(TensorStruct):
    """One teacher's answer for every point and frame."""

    tracks: Float[Tensor, "*K T N 2"]  # px; the query in its own frame
    visible: Bool[Tensor, "*K T N"]  # with enough confidence, and inside the frame
    verified: Bool[Tensor, "*K T N"]  # visible, and confirmed by a backward pass
    hidden: Bool[Tensor, "*K T N"]  # in both directions of a consistent cycle


def agree(teachers: Sequence[TeacherTracks], rule: Agreement, scale: float) -> tuple[Labels, dict[str, int]]:
    """The labels of all points, and how many of the T x N positions have each of the VERDICTS.

    ``scale`` is px of the clip per px at 256 scale. Rejected points are located in no frame.
    """
    found = stack(teachers)
    verified, tracks = found.verified, found.tracks.float()  # K T N
    median = tracks.masked_fill(~verified[..., None], torch.nan).nanquantile(0.5, dim=0)
    near = verified & ((tracks - median).norm(dim=-1) <= rule.agree_px * scale)
    votes, num_verified = near.sum(0), verified.sum(0)
    located = (votes >= rule.quorum) & (votes > num_verified - votes)
    mean = (tracks * near[..., None]).sum(0) / votes.clamp(min=1)[..., None]
    kept = located & (located.sum(0) >= rule.least_frames)
    # Hidden only between two labelled frames: after the last one a point may be lost.
    since = kept.int().cummax(0).values > 0
    until = kept.int().flip(0).cummax(0).values.flip(0) > 0
    hidden = (found.hidden.sum(0) >= rule.quorum) & (num_verified == 0) & since & until & ~kept
    verdicts = (kept, located, ~found.visible.any(0), num_verified == 0, num_verified < rule.quorum)
    first = torch.stack([*verdicts, torch.ones_like(kept)]).int().argmax(0)
    labels = Labels(
        tracks=torch.where(kept[..., None], mean, 0.0), visible=kept, labelled=kept | hidden, located=kept
    )
    counts = first.flatten().bincount(minlength=len(VERDICTS)).tolist()
    return labels, dict(zip(VERDICTS, counts, strict=True))


def track_both_ways(
    teacher: Tracker, video: UInt8[Tensor, "T 3 H W"], queries: Float[Tensor, "N 3"], checks: Checks
) -> TeacherTracks:
    """Let a teacher track queries (t, x, y) to both ends of a clip, and check its answer."""
    times, birth, xy = torch.arange(len(video))[:, None], queries[:, 0].long(), queries[:, 1:]
    ahead = _track_checked(teacher, video, birth, xy, checks)
    back = _track_checked(teacher, video.flip(0), len(video) - 1 - birth, xy, checks)
    merged = where(times < birth, back.map(lambda x: x.flip(0)), ahead)
    own = times == birth
    return TeacherTracks(
        tracks=torch.where(own[..., None], xy.float(), merged.tracks),
        visible=merged.visible | own,
        # A query alone confirms nothing.
        verified=torch.where(own, (merged.verified & ~own).any(0), merged.verified),
        hidden=merged.hidden & ~own,
    )


def _track_checked(
    teacher: Tracker, video: Tensor, birth: Tensor, xy: Tensor, checks: Checks
) -> TeacherTracks:
    """From each query to the end of the video; frames before the query mean nothing."""
    found, times = teacher(video, as_queries(birth, xy)), torch.arange(len(video))[:, None]
    confident = found.visible & (found.confidence >= checks.confidence)
    visible = confident & in_frame(found.tracks, video) & (times > birth)
    verified, hidden = torch.zeros_like(visible), torch.zeros_like(visible)
    tolerance = checks.cycle_px * scale_256(video)
    turn = _last(visible)  # where each backward pass begins; -1: nowhere, or no more
    for _ in range(checks.attempts):
        n = (turn >= 0).nonzero()[:, 0]  # the points that are tracked back
        if not len(n):
            break
        first, last, points = birth[n], turn[n], torch.arange(len(n))
        back = _track_back(teacher, video, last, found.tracks[last, n], int(first.min()))
        returned = (back.tracks[first, points] - xy[n]).norm(dim=-1) <= tolerance
        returned &= back.visible[first, points]
        between = (times > first) & (times <= last) & returned
        close = (back.tracks - found.tracks[:, n]).norm(dim=-1) <= tolerance
        verified[:, n] |= between & visible[:, n] & close
        hidden[:, n] |= between & ~visible[:, n] & ~back.visible
        halfway = first + (last - first) // 2
        turn[n] = torch.where(returned, -1, _last(visible[:, n] & (times <= halfway)))
    return TeacherTracks(tracks=found.tracks, visible=visible, verified=verified, hidden=hidden)


def _track_back(teacher: Tracker, video: Tensor, frame: Tensor, xy: Tensor, start: int) -> Tracked:
    """Track points backward from their frames to frame ``start``; other frames are filled with zeros."""
    stop = int(frame.max()) + 1
    found = teacher(video[start:stop].flip(0), as_queries(stop - 1 - frame, xy))
    return found.map(lambda x: F.pad(x.flip(0), (0, 0) * (x.ndim - 1) + (start, len(video) - stop)))


def as_queries(frame: Int[Tensor, " N"] | int, xy: Float[Tensor, "N 2"]) -> Float[Tensor, "N 3"]:
    """Rows (t, x, y), as trackers take them."""
    return torch.cat([torch.as_tensor(frame).to(xy).expand(len(xy))[:, None], xy], dim=-1)


def _last(mask: Bool[Tensor, "T N"]) -> Int[Tensor, " N"]:
    """The last frame in which each point's mask is set; -1 for none."""
    return torch.where(mask, torch.arange(len(mask))[:, None], -1).amax(0)


@dataclass(frozen=True, kw_only=True)
class Recipe:
    """Settings of pseudo-labelling, as stored in ``settings.json``."""

    cutting: Cutting
    points: int  # queries of each clip
    most_clips: int | None  # of each part of a video, spread evenly over it; None: all
    max_size: int  # px: the longer side of frames as teachers see them; smaller ones stay as they are
    size: int  # px: the side of a square with as many pixels as a stored clip; smaller ones stay as they are
    least_points: int  # a clip with fewer is not kept
    held_out: float  # share of each video, at its end, that is kept for validation
    checks: Checks
    agreement: Agreement
    seed: int

    def __post_init__(self) -> None:
        clips = 1 if self.most_clips is None else self.most_clips
        if min(self.points, self.max_size, self.size, self.least_points, clips) < 1:
            raise ValueError("points, clips, max_size, size and least_points must be at least 1")
        if not 0 <= self.held_out < 1:
            raise ValueError(f"held_out: expected a share from 0 to below 1, got {self.held_out}")


@dataclass(kw_only=True)
class _Film:
    """A video that is being labelled."""

    path: Path
    unfinished: int = 1  # its clips that are being labelled, and the cutting of further ones
    is_damaged: bool = False
    done: Callable[[], None] = lambda: None  # notes that it has been labelled to its end

    def finish_one(self) -> None:
        self.unfinished -= 1
        if not (self.unfinished or self.is_damaged):
            self.done()


class Labeller:
    """Cuts videos into clips and writes their labels as ``tracks_folder`` reads them; skips finished work.

    <root>/settings.json                  what all labels were made with; other settings raise ValueError
    <root>/train/<video>/000120.mp4 .npz  the clip from frame 120 on, and its labels
    <root>/train/<video>/000120.json      the clip's statistics, also if it was rejected
    <root>/held_out/<video>/...           the same, of the end of each video
    <root>/films/<video>.json             the video is done
    """

    def __init__(self, teachers: Sequence[NamedMethod], recipe: Recipe, root: Path) -> None:
        self.teachers = {teacher.name: teacher for teacher in teachers}
        self.recipe, self.root, quorum = recipe, root, recipe.agreement.quorum
        if quorum > len(self.teachers):
            raise ValueError(f"quorum: {quorum} teachers cannot agree where there are {len(self.teachers)}")
        described = {teacher.name: dict(teacher.settings) for teacher in teachers}
        settings = json.loads(json.dumps({"teachers": described, **asdict(recipe)}))
        if not (root / "settings.json").exists():
            write_json(root / "settings.json", settings)
        stored = read_json(root / "settings.json")
        for key in settings | stored:
            if stored.get(key) != settings.get(key):
                raise ValueError(
                    f"{root}: holds labels made with {key}={_brief(stored.get(key))}, "
                    f"not {_brief(settings.get(key))}: name another folder, or the same settings"
                )

    def label(
        self,
        paths: Sequence[Path],
        progress: Callable[[], None],
        on_damage: Callable[[Path, Exception], None],
    ) -> None:
        """Label videos or folders of frames, calling ``progress`` after each clip; on a GPU, in batches.

        ``on_damage`` is told once of each that raises ValueError or OSError; its clips before that are kept.
        """

        @contextmanager
        def minding_damage(film: _Film) -> Iterator[None]:
            try:
                yield
            except (ValueError, OSError) as error:
                was_damaged, film.is_damaged = film.is_damaged, True
                if not was_damaged:
                    on_damage(film.path, error)

        def jobs() -> Iterator[Job[_Film, None]]:
            for path in paths:
                with minding_damage(film := _Film(path=path)):
                    yield from self._jobs_of(film, progress)
                    film.finish_one()

        nets = [teacher.net() for teacher in self.teachers.values() if teacher.net]
        with closing(in_batches(nets, jobs())) as outcomes:
            for film, error in outcomes:
                with minding_damage(film):
                    if error is not None:
                        raise error
                    progress()
                    film.finish_one()

    def _jobs_of(self, film: _Film, progress: Callable[[], None]) -> Iterator[Job[_Film, None]]:
        """Cut a video, and yield the work on each clip that needs any."""
        path, recipe = film.path, self.recipe
        name = folder_name(path)
        done = self.root / "films" / f"{name}.json"
        if done.exists():
            return
        source = open_frames(path)
        total = length_of(source) or None
        for part, first, clip, skip in self._clips_of(source, total):
            file = self.root / part / name / f"{first:06d}.json"
            record: dict[str, object] = {"film": path.name, "first": first, "frames": len(clip)}
            if skip and not file.exists():
                write_json(file, record | {"outcome": skip})
            if file.exists():
                progress()
                continue
            rng = np.random.default_rng((recipe.seed, int(name.rpartition("-")[2], 16), first))
            video = torch.stack(list(clip))
            work = self._begin_clip(video, source.fps, file, record, rng)
            film.unfinished += 1
            yield Job(film, work, demand_of(video.shape, recipe.points))
            if film.is_damaged:
                return
        film.done = partial(write_json, done, {"film": path.name, "frames": total})

    def _clips_of(
        self, source: FrameSource, total: int | None
    ) -> Iterator[tuple[str, int, Sequence[Tensor], str]]:
        """Those of ``cut_film`` that are taken, each after the part that it belongs to."""
        recipe = self.recipe
        border = None if total is None else round((1 - recipe.held_out) * total)
        frames = (
            (time, resize(frame, finest_size((frame.shape[1], frame.shape[2]), recipe.max_size)))
            for time, frame in source.timed()
        )
        spans = {"train": (0, border or 0), "held_out": (border or 0, total or 0)}
        taken = dict.fromkeys(spans, 0)
        for first, clip, skip in cut_film(frames, recipe.cutting, border):
            part = "train" if border is None or first < border else "held_out"
            if recipe.most_clips is not None:
                start, stop = spans[part]
                spacing = (stop - start) / recipe.most_clips
                if taken[part] >= recipe.most_clips or first - start < taken[part] * spacing:
                    continue
            taken[part] += not skip
            yield part, first, clip, skip

    def _begin_clip(
        self,
        video: Tensor,
        fps: float | None,
        file: Path,
        record: dict[str, object],
        rng: np.random.Generator,
    ) -> Callable[[], None]:
        """Ask the teachers that no batch can run; returns the rest of the work, which ends with ``file``."""
        queries = choose_queries(video, self.recipe.points, rng)
        if not len(queries):
            nothing = {"points": 0, "kept points": 0, "places": {}, "outcome": "too few points"}
            return partial(write_json, file, record | nothing)

        def ask(teacher: NamedMethod) -> TeacherTracks:
            return track_both_ways(cast(Tracker, teacher.method), video, queries, self.recipe.checks)

        given = {name: ask(teacher) for name, teacher in self.teachers.items() if teacher.net is None}

        def finish() -> None:
            answers = [given[name] if name in given else ask(one) for name, one in self.teachers.items()]
            write_json(file, record | self._label_clip(video, answers, fps, file))

        return finish

    def _label_clip(
        self, video: Tensor, answers: Sequence[TeacherTracks], fps: float | None, file: Path
    ) -> dict[str, object]:
        """Label a clip, write it beside ``file`` unless it is rejected, and return its statistics."""
        recipe = self.recipe
        labels, verdicts = agree(answers, recipe.agreement, scale_256(video))
        kept = labels.located.any(0)
        record = {"points": len(kept), "kept points": int(kept.sum()), "places": verdicts}
        if kept.sum() < recipe.least_points:
            return record | {"outcome": "too few points"}
        video, labels = shrink_clip(video, labels.map(lambda x: x[:, kept]), recipe.size)
        write_video(file.with_suffix(".mp4"), video, fps or FPS)
        # The labels come last: readers ignore a clip without them.
        write_npz(file.with_suffix(".npz"), **{name: value.numpy() for name, value in vars(labels).items()})
        return record | {"outcome": "kept"}


def folder_name(path: Path) -> str:
    """The name of a video's labels: its own, and a hash of its content. Raises FileNotFoundError."""
    if not path.exists():
        raise FileNotFoundError(f"{path}: no such file or folder")
    if path.is_dir():
        frames = [path / name for name in sorted(Folder(LocalTree(path), "").frames, key=natural_order)]
        sizes = [(frame.name, frame.stat().st_size) for frame in frames]
        samples = [sample_of(frames[t]) for t in sample_frames(len(frames))] if frames else []
        content = repr((sizes, samples)).encode()
    elif not _is_compressed(path):  # episodes that begin and end alike then have one size, too
        content = sample_of(path).encode()
    else:
        size = path.stat().st_size
        with path.open("rb") as file:
            content = str(size).encode() + file.read(HASHED_BYTES)
            file.seek(max(0, size - HASHED_BYTES))
            content += file.read(HASHED_BYTES)
    stem = "".join(c if c.isalnum() or c in "-_ " else "_" for c in path.stem) or "film"
    return f"{stem}-{hashlib.sha256(content).hexdigest()[:8]}"


def _is_compressed(file: Path) -> bool:
    with suppress(ValueError):  # damage is named when the video is read
        return is_video(file) and not has_packets_of_one_size(file)
    return False


def read_json(path: Path) -> dict:
    """Raises ValueError, naming the file, if it is damaged."""
    try:
        return json.loads(path.read_text("utf-8"))
    except ValueError as error:
        raise ValueError(f"{path}: is damaged ({error}); remove it, and label again") from error


def write_json(path: Path, record: Mapping[str, object]) -> None:
    write_text(path, json.dumps(record, indent=1) + "\n")


def _brief(setting: object) -> str:
    """A setting for an error message; a mapping as its keys and a digest."""
    if not isinstance(setting, Mapping):
        return str(setting)
    digest = hashlib.sha256(json.dumps(setting, sort_keys=True).encode()).hexdigest()[:6]
    return f"{','.join(setting)} ({digest})"


def shrink_clip(
    video: UInt8[Tensor, "T 3 H W"], labels: Labels, size: int
) -> tuple[UInt8[Tensor, "T 3 h w"], Labels]:
    """A clip and its labels at about ``size`` ** 2 px, with even sides, never enlarged."""
    height, width = video.shape[-2:]
    scale = size / (height * width) ** 0.5
    if scale >= 1:
        return video, labels
    small = max(2, round(scale * height / 2) * 2), max(2, round(scale * width / 2) * 2)
    frames = torch.stack([resize(frame, small) for frame in video])
    return frames, replace(labels, tracks=rescale(labels.tracks, (height, width), small))


def choose_queries(
    video: UInt8[Tensor, "T 3 H W"], count: int, rng: np.random.Generator
) -> Float[Tensor, "N 3"]:
    """Up to ``count`` queries (t, x, y) px in three frames of the clip, where there is texture."""
    jitter = rng.uniform(-JITTER, JITTER, len(QUERY_TIMES))
    births = ((np.array(QUERY_TIMES) + jitter).clip(0, 1) * (len(video) - 1)).round().astype(int)
    births[0] = 0  # as in benchmarks
    shares = np.diff(np.linspace(0, count, len(births) + 1).round().astype(int))
    frames = zip(births.tolist(), shares.tolist(), strict=True)
    return torch.cat([as_queries(t, choose_points(video, t, share, rng)) for t, share in frames])


def choose_points(
    video: UInt8[Tensor, "T 3 H W"], t: int, count: int, rng: np.random.Generator
) -> Float[Tensor, "N 2"]:
    """Up to ``count`` points of a frame: corners, moving ones and spread ones, all where there is texture."""
    textured = texture(video[t]) > MIN_TEXTURE
    if not textured.any() or not count:
        return torch.zeros(0, 2)
    num_corners = round(CORNERS * count)
    corners = corner_points(video[t], OVERSAMPLING * max(1, num_corners))
    corners = corners[torch.from_numpy(rng.permutation(len(corners))[:num_corners])]
    # Centres of different pixels, by motion. Squared: a little noise over a large background must not
    # outweigh a small moving object.
    weight = (textured * residual_motion(video, t) ** 2).ravel().astype(float)
    num_moving = min(round(MOVING * count), int(np.count_nonzero(weight)))
    chosen = np.zeros(0, int)
    if num_moving:
        chosen = rng.choice(len(weight), num_moving, replace=False, p=weight / weight.sum())
    rows, columns = np.unravel_index(chosen, textured.shape)
    moving = torch.from_numpy(np.stack([columns, rows], axis=-1) + 0.5).float()
    return torch.cat([corners, moving, _spread(textured, count - len(corners) - len(moving), rng)])


def _spread(textured: Bool[np.ndarray, "H W"], count: int, rng: np.random.Generator) -> Float[Tensor, "N 2"]:
    """Points of a jittered grid that lie on texture."""
    height, width = textured.shape
    share = max(float(textured.mean()), 0.01)
    points = grid_points(height, width, max(1, int(np.ceil((max(count, 1) / share) ** 0.5))))
    tile = np.array([width, height]) / len(points) ** 0.5
    points = points + torch.from_numpy(rng.uniform(-0.5, 0.5, tuple(points.shape)) * tile).float()
    points = points.clamp(min=0.5).minimum(torch.tensor([width - 0.5, height - 0.5]))
    column, row = points.long().unbind(-1)
    points = points[torch.from_numpy(textured[row.numpy(), column.numpy()])]
    return points[torch.from_numpy(rng.permutation(len(points))[: max(count, 0)])]


def texture(frame: UInt8[Tensor, "3 H W"]) -> Float[np.ndarray, "H W"]:
    """The Shi-Tomasi corner response of each pixel, relative to the frame's maximum."""
    smaller = cv2.cornerMinEigenVal(cv2.cvtColor(to_array(frame), cv2.COLOR_RGB2GRAY), BLOCK_PX)
    return smaller / max(float(smaller.max()), 1e-12)


def residual_motion(video: UInt8[Tensor, "T 3 H W"], t: int) -> Float[np.ndarray, "H W"]:
    """The distance of each pixel's DIS flow from the median flow, in px of a downscaled frame."""
    other = t + FLOW_STRIDE if t + FLOW_STRIDE < len(video) else max(0, t - FLOW_STRIDE)
    height, width = video.shape[-2:]
    scale = FLOW_PX / max(height, width)
    size = (max(16, round(scale * width)), max(16, round(scale * height)))
    small = [cv2.resize(cv2.cvtColor(to_array(video[i]), cv2.COLOR_RGB2GRAY), size) for i in (t, other)]
    flow = cv2.DISOpticalFlow.create(cv2.DISOPTICAL_FLOW_PRESET_FAST).calc(*small, None)  # type: ignore[call-overload]  # OpenCV's stub forgets that the start is optional
    own = np.linalg.norm(flow - np.median(flow, axis=(0, 1)), axis=-1)
    return cv2.resize(own, (width, height))


@dataclass(frozen=True)
class Cycle:
    """Points of one clip, tracked to its end and, by a fresh run, back: no ground truth is needed.

    A point survives if it is called visible at both ends and comes back to within 8 px of its start.
    A tracker that never moves is perfect by this measure.
    """

    there: Tracked
    error: Float[Tensor, " N"]  # px between the start and where the backward track ends
    kept: Bool[Tensor, " N"]  # called visible in the last frame, and in the first again
    textured: Bool[Tensor, " N"]  # there is texture around its start

    def scores(self) -> dict[str, float]:
        """Shares in percent, distances in px; NaN if there are no points to measure.

        "half within" is the median cycle error with lost points counted as infinite, so that all trackers are
        measured on the same points.
        """
        survived = self.kept & (self.error < RETURN_PX)
        moved = (self.there.tracks[-1] - self.there.tracks[0]).norm(dim=-1)
        return {
            "survived %": 100 * survived.float().mean().item(),
            "of textured %": 100 * survived[self.textured].float().mean().item(),
            "kept %": 100 * self.kept.float().mean().item(),
            "cycle error px": self.error[self.kept].median().item(),
            "half within px": torch.where(self.kept, self.error, torch.inf).median().item(),
            "of all px": self.error.mean().item(),  # lost ones too: the same points for every tracker
            "moved px": moved[self.kept].median().item(),
        }


def cycle(tracker: Tracker, video: UInt8[Tensor, "T 3 H W"], points: Float[Tensor, "N 2"]) -> Cycle:
    """Track points (px) of the first frame to the last one and, from what was found there, back."""
    there = tracker(video, as_queries(0, points))
    inside = in_frame(there.tracks[-1], video)
    middle = torch.tensor([video.shape[-1], video.shape[-2]]) / 2
    back = tracker(video.flip(0), as_queries(0, torch.where(inside[:, None], there.tracks[-1], middle)))
    kept = there.visible[-1] & inside & back.visible[-1]
    error = (back.tracks[-1] - points).norm(dim=-1)
    column, row = points.long().unbind(-1)
    textured = torch.from_numpy(texture(video[0]))[row, column] > CYCLE_TEXTURE
    return Cycle(there=there, error=error, kept=kept, textured=textured)
