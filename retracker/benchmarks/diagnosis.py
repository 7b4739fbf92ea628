"""What ``diagnose=true`` shows: the plots of the causes, and the worst video of each."""

import shutil
from collections.abc import Iterator, Mapping
from dataclasses import replace
from functools import partial
from itertools import pairwise
from math import ceil
from pathlib import Path
from types import MappingProxyType
from typing import Any, cast

import numpy as np
import torch
from jaxtyping import Bool, Float
from matplotlib.figure import Figure
from matplotlib.ticker import PercentFormatter
from torch import Tensor

from retracker.benchmarks.causes import (
    OCCLUSIONS,
    TIMES,
    WRONG,
    Cause,
    Counts,
    Diagnosis,
    causes_of,
    num_positions,
    pooled,
    worst_videos,
)
from retracker.benchmarks.protocol import Staged, size_of
from retracker.benchmarks.runner import Evaluation, slug
from retracker.benchmarks.tracking import FRAMES_PER_SECOND, TrackBenchmark
from retracker.benchmarks.watched import STRETCH, read_frames
from retracker.media.video_writer import DRAWN, write_video
from retracker.types import VideoSample
from retracker.visualize.curves import clean_axes, write_figure
from retracker.visualize.drawing import DISTINCT
from retracker.visualize.panels import SideBySide
from retracker.visualize.tracks import TrackPainter, TrackStyle

COLOURS = ("#bbe3c5", "#c2410c", "#eab308", "#1d4ed8", "#7e22ce", "#94a3b8")  # of each cause
SIZE = (8.4, 4.2)  # inches
PANEL_PX = 360  # high, at least
SURROUNDINGS = 0.2  # of the frame's sides, shown beyond the errors
POINT_COLOURS = DISTINCT[1:9]  # not the first, which is red like the lines of the errors
COARSE, START = ("coarse", "coarse match"), ("start", "start of refinement")  # field of ``Stages``, and title
REFINED, REDETECTED = ("refined", "refined"), ("redetected", "after patches and returns")
SHOWN_STAGES = MappingProxyType(
    {
        Cause.COARSE_WRONG: (COARSE, START),
        Cause.NOT_CHOSEN: (COARSE, START),
        Cause.DRIFTED: (START, REFINED),
        Cause.SPOILT: (REFINED, REDETECTED),
        Cause.HIDDEN: (REFINED, REDETECTED),
    }
)


def write_diagnosis(evaluation: Evaluation, videos: Mapping[str, Diagnosis]) -> Iterator[Path]:
    """Write the plots and the drawn videos, and yield their files. Each drawn video is tracked again."""
    benchmark, total = cast(TrackBenchmark, evaluation.benchmark), pooled(videos.values())
    folder = evaluation.directory / "diagnosis"
    shutil.rmtree(folder, ignore_errors=True)  # an earlier run may have had another limit
    folder.mkdir()
    if not num_positions(total["positions"]):
        return
    for name, bins, starts, axis in (
        ("by_occlusion", total["by_occlusion"], OCCLUSIONS, "longest occlusion since the query (frames)"),
        ("by_time", total["by_time"], TIMES, "time since the query (frames)"),
    ):
        named = {bin_name(int(start), starts): counts for start, counts in bins.items()}
        title = f"What became of the visible positions ({benchmark.name})"
        yield write_figure(folder / f"{name}.png", title, SIZE, partial(draw_shares, named, axis))

    worst = worst_videos(videos)
    for name in dict.fromkeys(worst.values()):
        item = benchmark.read(benchmark.items.index(name))
        answer = evaluation.answer(evaluation.methods[-1], item)
        causes = causes_of(item, answer, benchmark.scored_positions(item))
        for cause in (cause for cause in worst if worst[cause] == name):
            yield draw_cause(item, answer, causes == cause, cause, folder / f"{cause.key}_{slug(name)}")


def bin_name(start: int, starts: tuple[int, ...]) -> str:
    """Such as "0", "4–15" or "256+"."""
    end = dict(pairwise(starts)).get(start)
    return f"{start}+" if end is None else str(start) if end == start + 1 else f"{start}–{end - 1}"


def draw_shares(bins: Mapping[str, Counts], axis: str, figure: Figure) -> None:
    """A bar of all causes for each bin, and a line of the wrong positions."""
    axes = figure.subplots()
    totals = np.array([num_positions(counts) for counts in bins.values()])
    names = [f"{name}\nn = {total:,}" for name, total in zip(bins, totals, strict=True)]

    def shares(key: str) -> np.ndarray:
        return np.array([counts[key] for counts in bins.values()]) / totals

    bottom = np.zeros(len(bins))
    for cause, colour in zip(Cause, COLOURS, strict=True):
        bars = axes.bar(names, shares(cause.key), bottom=bottom, color=colour, label=cause.words)
        if cause is Cause.RIGHT:
            axes.bar_label(bars, fmt=lambda x: f"{x:.0%}" if x >= 0.1 else "", padding=-13, fontsize=9)
        bottom += shares(cause.key)
    wrong = "wrong: far away, but called visible"
    axes.plot(names, shares(WRONG), "o-", color="black", markerfacecolor="white", label=wrong, clip_on=False)
    axes.set(xlabel=axis, ylim=(0, 1), axisbelow=True)
    axes.yaxis.set_major_formatter(PercentFormatter(xmax=1, decimals=0))
    clean_axes(axes)
    axes.tick_params(axis="x", labelsize=min(9, 50 / len(bins)))
    axes.legend(fontsize=9, frameon=False, loc="upper left", bbox_to_anchor=(1, 1), reverse=True)


def draw_cause(item: VideoSample, answer: Staged, hit: Bool[Tensor, "T N"], cause: Cause, stem: Path) -> Path:
    """A close-up mp4 of the frames and points that a cause has ``hit`` most.

    Beside the track and the labels are two stages, which show a point only where it is hit.
    """
    length = min(STRETCH, len(hit))
    start = int(hit.sum(1).unfold(0, length, 1).sum(1).argmax())
    frames = range(start, start + length)
    rows = slice(frames.start, frames.stop)
    counts, points = hit[rows].sum(0).sort(descending=True, stable=True)
    points = points[counts > 0][: len(POINT_COLOURS)]
    stages = answer.stages
    assert stages is not None
    shown = {title: getattr(stages, name) for name, title in SHOWN_STAGES[cause]}
    places = [xy[rows, points][hit[rows, points]] for xy in (item.tracks, answer.tracks, *shown.values())]
    left, top, right, bottom = close_up(torch.cat(places), size_of(item.video))
    zoom = ceil(PANEL_PX / (bottom - top))

    def painter(xy: Tensor, visible: Tensor, drawn: Tensor, **style: Any) -> TrackPainter:
        xy, visible, drawn = (x[rows, points] for x in (xy, visible, drawn))
        xy = (xy - torch.tensor([left, top])).where(drawn[..., None], torch.nan)
        drawing = TrackPainter(xy, visible & drawn, style=TrackStyle(zoom=zoom, **style), ids=points)
        drawing.scene = replace(drawing.scene, colours=np.array(POINT_COLOURS[: len(points)], float))
        return drawing

    of_stages = {title: painter(xy, hit, hit, trail=0) for title, xy in shown.items()}
    track = painter(answer.tracks, answer.visible, stages.refined[..., 0].isfinite())
    truth = painter(item.tracks, item.visible, item.located)

    def draw(t: int, image: Tensor) -> Tensor:
        remark = "" if hit[t, points].any() else ": no such error now"
        panels = {title + remark: one for title, one in of_stages.items()} | {f"track, frame {t}": track}
        return SideBySide(panels=panels, truth=truth).draw(image[:, top:bottom, left:right], t - start)

    file = Path(f"{stem}_frames_{frames.start}-{frames.stop - 1}.mp4")
    write_video(
        file, map(draw, frames, read_frames(item, frames), strict=True), FRAMES_PER_SECOND, comment=DRAWN
    )
    return file


def close_up(xy: Float[Tensor, "n 2"], size: tuple[int, int]) -> list[int]:
    """Left, top, right and bottom of a part of the frame, in its shape, that shows these positions well."""
    whole = torch.tensor(size[::-1])
    low, high = xy.clamp(min=0).minimum(whole).aminmax(dim=0)
    share = (((high - low) / whole).max() + SURROUNDINGS).clamp(max=1)
    sides = (share * whole).ceil()
    corner = ((low + high - sides) / 2).clamp(min=0).minimum(whole - sides).round()
    return torch.cat([corner, corner + sides]).long().tolist()
