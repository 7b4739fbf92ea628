"""tools/profilers/endurance.py: a stream without end, measured, and points that join without a trace."""

from itertools import islice

import numpy as np
from profilers import endurance

from retracker.media.image import read_image


def test_no_two_frames_of_the_stream_are_alike():
    frames = np.stack(list(islice(endurance.stream(10**6, (40, 56)), 60))).astype(float)
    apart = np.abs(frames[:, None] - frames[None]).mean((2, 3, 4))
    assert (apart + 1000 * np.eye(60) > 1).all() and frames.std((1, 2, 3)).min() > 20


def test_the_tool_reports_draws_and_finds_tracks_the_same_to_the_bit(tmp_path, capsys):
    size = ["--height", "40", "--width", "56", "--points", "5", "--out", str(tmp_path / "endurance.png")]
    assert endurance.main([*size, "--frames", "8", "--check", "4"]) == 0
    said = capsys.readouterr().out
    assert "frame 8: " in said and "ms of processor" in said
    assert "100 points born in frame 2 of 4: all tracks are the same to the bit" in said
    assert read_image(tmp_path / "endurance.png").shape[0] == 3
    assert endurance.main(["--frames", "0"]) == 2
    assert "--frames: expected a positive number, got 0\n" in capsys.readouterr().err
