"""Curves are drawn the same way each time, hold their numbers, and leave out what is no number."""

import math
import xml.etree.ElementTree as ElementTree

import pytest
import torch
from matplotlib.figure import Figure

from retracker.media.image import read_image
from retracker.visualize.curves import CHOSEN, Chart, Panel, chart_svg, draw_chart, draw_panel, write_curves

LINES = {"stay": [0.1, 0.2, 0.3, 0.4, 0.5], "ReTracker": [0.5, 0.6, 0.7, math.nan, 0.9]}


def panel(thresholds=(1, 2, 4, 8, 16), lines=LINES):
    return Panel(title="found within", thresholds=thresholds, unit="px", lines=lines)


def test_the_same_numbers_make_the_same_file(tmp_path):
    one = write_curves(tmp_path / "a.png", "title " * 20, [panel()])
    two, same = (write_curves(tmp_path / name, "title " * 20, 2 * [panel()]) for name in ("b.png", "c.png"))
    assert two.read_bytes() == same.read_bytes() and b"atplotlib" not in same.read_bytes()
    single, double = read_image(one), read_image(two)
    assert double.shape == (3, single.shape[1], 2 * single.shape[2])  # side by side
    ours = torch.tensor([int(CHOSEN[i : i + 2], 16) for i in (1, 3, 5)], dtype=torch.uint8)
    assert (single == ours[:, None, None]).all(0).sum() > 300


@pytest.mark.parametrize(
    ("thresholds", "ticked", "scale"),
    [((1, 2, 4, 8, 16), [1, 2, 4, 8, 16], "log"), (tuple(range(1, 21)), [5, 10, 15, 20], "linear")],
)
def test_an_axis_has_few_ticks_and_is_logarithmic_where_thresholds_double(thresholds, ticked, scale):
    axes = Figure().subplots()
    draw_panel(axes, panel(thresholds, {"ReTracker": [0.5] * len(thresholds)}))
    assert list(axes.get_xticks()) == ticked and axes.get_xscale() == scale


def test_a_chart_within_a_page_is_the_same_each_time_and_fetches_nothing():
    curve = [(1, 2.0), (2, math.nan), (5, -1.0), (9, math.inf), (10, 12345.6)]
    loss = Chart(title="a <b> & c", lines={"loss": curve, "none": [(1, math.nan)]}, marks=[3])
    text = chart_svg(loss)
    words = "".join(ElementTree.fromstring(text).itertext())
    assert text == chart_svg(loss) and "http" not in text.replace("http://www.w3.org", "")
    assert "a <b> & c" in words and "loss 12,346" in words and "none" not in words


@pytest.mark.parametrize(
    ("curve", "num_lines"),
    [
        ([(1, 2.0), (2, math.nan), (5, -1.0)], 1),
        ([(step, min(step / 10, 1 - step / 100)) for step in range(100)], 1),
        ([(step, step / 100 + step % 2) for step in range(10_000)], 2),  # over its faint self
    ],
)
def test_only_curves_that_go_up_and_down_are_smoothed_and_long_ones_thinned(curve, num_lines):
    axes = Figure().subplots()
    draw_chart(axes, Chart(title="", lines={"loss": curve}, marks=[3]))
    *lines, mark = axes.get_lines()
    known = [step for step, value in curve if math.isfinite(value)]
    assert len(lines) == num_lines and list(mark.get_xdata()) == [3, 3]
    assert len(lines[-1].get_xdata()) == min(len(known), 239) and lines[-1].get_xdata()[0] == known[0]
