"""A decimal comma is understood in an option, or else named."""

import pytest

from retracker.commands.arguments import PARSE


def parsed(line):
    command, *words = line.split()
    return PARSE[command](words)


@pytest.mark.parametrize(
    ("line", "name", "value"),
    [
        ("track a.mp4 --visible-threshold 0,125", "visible_threshold", 0.125),
        ("track a.mp4 --fps 23,976", "fps", 23.976),
        ("track a.mp4 --fps 1/2,5", "fps", 0.4),
        ("track a.mp4 --scale 100,5px=1,5m", "scale", "100.5px=1.5m"),
        ("track a.mp4 --scale 10,20;30,40=0,5µm", "scale", "10,20;30,40=0.5µm"),
        ("track a.mp4 --origin -5,10", "origin", "-5,10"),
        ("visualize a.mp4 a.npz --size 1,5", "size", 1.5),
        ("boost a.png --descriptor sift --pixel-centre 0,5", "pixel_centre", 0.5),
        ("self-train run a.mp4 --out b --held-out 0,2", "held_out", 0.2),
    ],
)
def test_a_single_number_takes_a_decimal_comma(line, name, value):
    assert getattr(parsed(line), name) == value


@pytest.mark.parametrize(
    ("line", "words"),
    [
        (
            "track a.mp4 --points 0,1,2;0,60,5,30",
            "point 1: expected three numbers t,x,y, got '0,60,5,30'; a comma",
        ),
        ("track a.mp4 --origin 60,5,30,5", "write decimals with a point"),
        ("track a.mp4 --scale 1,5,2;3,4=1m", "write decimals with a point"),
        ("match a.png b.png --camera-a 500,5,500,5,320,240", "write decimals with a point"),
        ("track a.mp4 --scale 1,250px=1m", "write 1.250 or 1250"),
        ("track a.mp4 --fps 1,000", "write 1.000 or 1000"),
        ("track a.mp4 --min-distance 1.000,5", "the comma in 1.000,5"),
    ],
)
def test_a_comma_that_may_mean_something_else_is_named(capsys, line, words):
    with pytest.raises(SystemExit):
        parsed(line)
    assert words in capsys.readouterr().err
