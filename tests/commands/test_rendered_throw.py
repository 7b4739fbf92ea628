"""From a video to g: a rendered throw is tracked by the packaged weights, and measured."""

import csv
from pathlib import Path

import cv2
import numpy as np
import pytest
import torch

import retracker
from retracker.__main__ import main
from retracker.media.video_writer import write_video

G, VX, VY = 9.81, 3.0, 4.0  # m/s² and m/s
START = (60.0, 270.0)  # px
PX_PER_M, RADIUS_PX = 150.0, 16.0
HEIGHT, WIDTH = 360, 480
DURATION_S, SHUTTER_S = 0.85, 1 / 250


def write_throw(path, fps, seed=0):
    """A ball with a pattern flies before a mottled wall, with motion blur and noise. It plays at 30 fps."""
    rng = np.random.default_rng(seed)
    blotches = rng.random((18, 24, 1)).repeat(3, -1)
    wall = 110 + 70 * cv2.resize(blotches, (WIDTH, HEIGHT), interpolation=cv2.INTER_CUBIC)
    wall[330:336, 90:390] = 20  # a stick of 2 m
    y, x = np.mgrid[:HEIGHT, :WIDTH] + 0.5

    def scene(time):
        dx = x - START[0] - PX_PER_M * VX * time
        dy = y - START[1] + PX_PER_M * (VY * time - G * time**2 / 2)
        cover = (RADIUS_PX + 0.5 - np.hypot(dx, dy)).clip(0, 1)[..., None]
        seams = (np.minimum(abs(dx), abs(dy)) - 0.5).clip(0.15, 1)[..., None]
        return wall + cover * (seams * [235, 110, 30] - wall)

    frames = []
    for time in np.arange(0, DURATION_S, 1 / fps):
        exposed = np.mean([scene(time + share * SHUTTER_S) for share in (-1 / 3, 0, 1 / 3)], axis=0)
        frames.append((exposed + rng.normal(0, 2, exposed.shape)).clip(0, 255).astype(np.uint8))
    write_video(path, torch.from_numpy(np.stack(frames)).permute(0, 3, 1, 2), fps=30)


@pytest.fixture(scope="module")
def table(tmp_path_factory):
    tmp_path = tmp_path_factory.mktemp("throw")
    write_throw(tmp_path / "throw.mp4", fps=30)
    options = "--points 0,60,270 --scale 90,333;390,333=2m --origin 60,270 --smoothing 7 --save csv"
    assert main(["track", str(tmp_path / "throw.mp4"), *options.split(), "--out", str(tmp_path)]) == 0
    return Path(tmp_path, "throw_tracks.csv")


def test_a_parabola_through_the_throw_gives_g_and_the_launch_to_one_percent(table):
    scale = retracker.Scale(unit_per_px=1 / PX_PER_M, unit="m")
    motion = retracker.measure(retracker.read_tracks(table), scale, axes=retracker.Axes(origin=START))
    height, forward, trajectory = motion.fit("y"), motion.fit("x", "line"), motion.fit("y", against="x")
    measured = [height.rate, height.coefficients[1], forward.rate, trajectory.coefficients[0]]
    assert [number.value for number in measured] == pytest.approx([-G, VY, VX, -G / 2 / VX**2], rel=0.01)


def test_a_thrown_ball_falls_with_g_to_two_percent(table):
    rows = list(csv.DictReader(table.read_text(encoding="utf-8").splitlines()))
    assert [float(row["ay_m_per_s2"]) for row in rows] == pytest.approx([-G] * 26, rel=0.02)  # in each frame
    assert np.mean([float(row["vx_m_per_s"]) for row in rows]) == pytest.approx(VX, rel=0.02)
