"""Scores over thresholds, and quantities over steps or time, drawn by matplotlib: as files, or in a page."""

import textwrap
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from io import StringIO
from itertools import pairwise
from math import ceil, isfinite
from pathlib import Path
from statistics import fmean
from typing import Any, NamedTuple

from matplotlib import style
from matplotlib.axes import Axes
from matplotlib.figure import Figure
from matplotlib.ticker import NullLocator, PercentFormatter

from retracker.media.files import replacing
from retracker.visualize.fonts import families_for

SIZE = (5.6, 4.2)  # inches, of a panel
CHOSEN, GREY = "#c2410c", "#64748b"
OTHERS = ("#1d4ed8", "#15803d", "#7e22ce", "#a16207", "#0e7490", "#be185d")
MARKS = ("s", "^", "D", "v", "P", "X")
MAX_TICKS = 8  # on the axis of thresholds
STEPS = (1, 2, 5, 10, 20, 50, 100, 1000)  # every so many thresholds may get a tick
LARGEST_STEP = 1.8  # between thresholds: where they grow faster than this, the axis is logarithmic
POINTS = 240  # of a line over steps: more are not seen
LONG = 40  # points from which on such a line has no dots
NOISY = 3  # total variation over range, from which on it is smoothed
SMOOTH = 0.9  # decay of the moving average
TIME_PANEL_SIZE = (8.0, 2.6)  # inches
FIT_WIDTH, FIT_HEIGHT = 3.0, 1.0  # inches of a plot that the numbers of a fit take
MAX_DOTS = 120  # frames of a plot over time, up to which each gets a dot
PLOT_SUFFIXES = (".png", ".pdf", ".svg")


@dataclass(frozen=True, kw_only=True)
class Panel:
    """One kind of score."""

    title: str
    thresholds: Sequence[float | int]
    unit: str  # of the thresholds
    lines: Mapping[str, Sequence[float]]  # by method, 0..1; NaN where there is none. The last one is "ours"


@dataclass(frozen=True, kw_only=True)
class Chart:
    """Quantities over steps."""

    title: str
    lines: Mapping[str, Sequence[tuple[int, float]]]  # (step, value); values that are not finite are left out
    from_zero: bool = True  # what grows by a percent should not look steep
    marks: Sequence[int] = ()  # steps at which something happened: dotted lines


class FittedLine(NamedTuple):
    """A smooth curve to draw over measured values."""

    label: str
    across: Sequence[float]
    values: Sequence[float]


class TimePanel(NamedTuple):
    """One quantity over time, or against another."""

    title: str  # with its unit
    lines: Sequence[tuple[str, Sequence[float]]]  # a name, and a value for each time; NaN leaves a gap
    with_means: bool = False  # whether the legend gives the mean of each line
    across: Sequence[Sequence[float]] = ()  # each line's own horizontal positions, instead of the times
    fits: Sequence[FittedLine] = ()
    to_scale: bool = False  # whether a unit is as long on both axes, if this is the only panel
    doubtful: Sequence[Sequence[int]] = ()  # for each line, the indices of the values that get a cross


def write_time_plot(path: Path, axis: str, times: Sequence[float], panels: Sequence[TimePanel]) -> None:
    """Draw panels one below the other, over a common axis with this title."""
    if path.suffix.lower() not in PLOT_SUFFIXES:
        raise ValueError(f"{path}: expected a name that ends in {', '.join(PLOT_SUFFIXES)}")
    families = families_for(name for panel in panels for name, _ in panel.lines)
    with style.context(["default", {"text.parse_math": False, "font.family": families}]):  # a name may have $
        width, height = TIME_PANEL_SIZE
        width += FIT_WIDTH if any(panel.fits for panel in panels) else 0
        heights = [max(height, FIT_HEIGHT * len(panel.fits)) for panel in panels]
        figure = Figure(figsize=(width, 1 + sum(heights)), dpi=150, layout="constrained")
        rows = figure.subplots(len(panels), sharex=True, squeeze=False, height_ratios=heights)[:, 0]
        for axes, panel in zip(rows, panels, strict=True):
            _draw_over_time(axes, times, panel)
        if len(panels) == 1 and panels[0].to_scale:  # with a shared axis, matplotlib would crop the curve
            rows[0].set_aspect("equal", adjustable="datalim")
        rows[-1].set_xlabel(axis)
        with replacing(path) as partial:
            figure.savefig(partial)


def _draw_over_time(axes: Axes, times: Sequence[float], panel: TimePanel) -> None:
    colours, marker, names = (CHOSEN, *OTHERS), "o" if len(times) <= MAX_DOTS else "", []
    for index, (name, values) in enumerate(panel.lines):
        dashes = "-" if index < len(colours) else "--"
        across = panel.across[index] if panel.across else times
        axes.plot(across, values, dashes, color=colours[index % len(colours)], marker=marker, markersize=3)
        known = [value for value in values if isfinite(value)]
        names.append(f"{name}: mean {fmean(known):.4g}" if panel.with_means and known else name)
    crosses = [
        ((panel.across[index] if panel.across else times)[row], panel.lines[index][1][row])
        for index, rows in enumerate(panel.doubtful)
        for row in rows
    ]
    if crosses:
        axes.plot(*zip(*crosses, strict=True), "x", color="black", markersize=6 if marker else 3, mew=0.8)
        names.append("doubtful")
    for fit in panel.fits:
        axes.plot(fit.across, fit.values, color="black", linewidth=1.2, marker="|", markevery=[0, -1], ms=14)
        names.append(fit.label)
    beside: dict[str, Any] = {"loc": "upper left", "bbox_to_anchor": (1, 1)} if panel.fits else {}
    axes.legend(list(axes.lines), names, fontsize=9, framealpha=0.85, edgecolor="none", **beside)
    if panel.with_means:  # with zero in view, a constant rate does not look like noise
        axes.axhline(0, color=GREY, linewidth=0.8)
    axes.set_ylabel(panel.title)
    axes.ticklabel_format(useOffset=False)
    clean_axes(axes)


def write_curves(path: Path, title: str, panels: Sequence[Panel | Chart]) -> Path:
    """Draw panels side by side into a PNG, the same bytes for the same numbers. Returns the path."""

    def draw(figure: Figure) -> None:
        for axes, panel in zip(figure.subplots(1, len(panels), squeeze=False)[0], panels, strict=True):
            draw_chart(axes, panel) if isinstance(panel, Chart) else draw_panel(axes, panel)

    return write_figure(path, title, (SIZE[0] * len(panels), SIZE[1]), draw)


def write_figure(path: Path, title: str, size: tuple[float, float], draw: Callable[[Figure], None]) -> Path:
    """Write a figure of (width, height) inches as a PNG, the same bytes for the same figure."""
    with style.context("default"):  # ignore the user's matplotlibrc
        figure = Figure(figsize=size, dpi=150, layout="constrained", facecolor="white")
        lines = textwrap.wrap(title, round(58 * size[0] / SIZE[0]))
        figure.suptitle("\n".join(lines), fontsize=11, fontweight="bold", x=0.01, ha="left")
        draw(figure)
        with replacing(path) as partial:
            figure.savefig(partial, format="png", metadata={"Software": None})  # its version would be written
    return path


def chart_svg(chart: Chart) -> str:
    """A chart as self-contained, reproducible inline SVG."""
    content, names = StringIO(), ("Creator", "Date", "Format", "Type")
    with style.context(["default", {"svg.fonttype": "none", "svg.hashsalt": chart.title}]):
        figure = Figure(figsize=(4.8, 3.0), layout="constrained")
        draw_chart(figure.subplots(), chart)
        figure.savefig(content, format="svg", metadata=dict.fromkeys(names))
    return content.getvalue()[content.getvalue().index("<svg") :]


def clean_axes(axes: Axes) -> None:
    """A faint grid, and no frame but a base line."""
    axes.grid(color=GREY, alpha=0.25, linewidth=0.8)
    axes.tick_params(length=0, labelsize=9)
    axes.spines[["top", "right", "left"]].set_visible(False)


def draw_panel(axes: Axes, panel: Panel) -> None:
    """Lines, then axes, grid and legend."""
    for index, (name, values) in enumerate(panel.lines.items()):
        ours = index + 1 == len(panel.lines)
        axes.plot(
            panel.thresholds,
            values,
            label=name,
            color=CHOSEN if ours else OTHERS[index % len(OTHERS)],
            marker="o" if ours else MARKS[index % len(MARKS)],
            markersize=6 if ours else 4.5,
            linewidth=2.6 if ours else 1.4,
            linestyle="-" if ours else "--",
            zorder=3 if ours else 2,
            clip_on=False,
        )
    numbers = panel.thresholds
    ratios = [after / before for before, after in pairwise(numbers) if before > 0]
    if ratios and min(ratios) >= LARGEST_STEP:
        axes.set_xscale("log", base=2)
    every = next(step for step in STEPS if len(numbers) <= MAX_TICKS * step)
    ticks = numbers[every - 1 :: every]
    axes.xaxis.set_minor_locator(NullLocator())
    axes.set_xticks(ticks, [f"{tick:g}" for tick in ticks])
    axes.set_title(panel.title, fontsize=11, loc="left")
    axes.set_xlabel(f"threshold ({panel.unit})")
    axes.set_ylim(0, 1)
    axes.yaxis.set_major_formatter(PercentFormatter(xmax=1, decimals=0))
    clean_axes(axes)
    handles, names = axes.get_legend_handles_labels()
    axes.legend(handles[::-1], names[::-1], fontsize=9, frameon=True, framealpha=0.85, edgecolor="none")


def draw_chart(axes: Axes, chart: Chart) -> None:
    """Lines labelled with their last values; long noisy ones are smoothed, over the faint raw curve."""
    for index, (name, curve) in enumerate(chart.lines.items()):
        steps, values = [step for step, v in curve if isfinite(v)], [v for _, v in curve if isfinite(v)]
        if not values:
            continue
        colour = (CHOSEN, *OTHERS)[index % (1 + len(OTHERS))]
        label = f"{name} {values[-1]:,.0f}" if abs(values[-1]) >= 100 else f"{name} {values[-1]:.3g}"
        some = slice(None, None, ceil(len(values) / POINTS))
        variation = sum(abs(after - before) for before, after in pairwise(values))
        if len(values) >= LONG and variation > NOISY * (max(values) - min(values)):
            axes.plot(steps[some], values[some], color=colour, linewidth=0.8, alpha=0.3)
            values = smoothed(values)
        marker = "o" if len(values) < LONG else ""
        axes.plot(steps[some], values[some], color=colour, marker=marker, markersize=3, label=label)
    for step in chart.marks:
        axes.axvline(step, color=GREY, linestyle=":", linewidth=1)
    if chart.from_zero:
        axes.set_ylim(min(0, axes.get_ylim()[0]), 1.1 * axes.get_ylim()[1])
    axes.set_title(chart.title, fontsize=11, loc="left")
    clean_axes(axes)
    axes.legend(*axes.get_legend_handles_labels(), fontsize=9, framealpha=0.85, edgecolor="none")


def smoothed(values: Sequence[float]) -> list[float]:
    """A bias-corrected exponential moving average."""
    found, total, weight = [], 0.0, 0.0
    for value in values:
        total, weight = SMOOTH * total + value, SMOOTH * weight + 1
        found.append(total / weight)
    return found
