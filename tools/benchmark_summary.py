"""python tools/benchmark_summary.py [--videos 20 200]: the accuracy, time and memory of a study's table.

Accuracy is measured on the labels of rendered mice. Time and memory are those of a whole process, from
start to exit, on copies of one long result, with three zones. It needs Linux.
"""

import argparse
import os
import subprocess
import sys
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np
import torch

import retracker
from retracker.data.arena.open_field import PARTS, SIZE, SPEED, OpenField
from retracker.media.track_files import write_tracks_npz

FPS = 25.0
RADIUS = 60  # pixels, of a zone around the shelter
MEASURE = """
import sys, retracker
zones = [retracker.Polygon(str(x), [(x, 50), (x + 60, 50), (x + 60, 240), (x, 240)]) for x in (40, 110, 180)]
summary = retracker.summarise(sys.argv[1], retracker.Setup(zones=zones))
assert not summary.notes, summary.notes
summary.save(sys.argv[1] + "/summary.csv")
print(next(line.split()[1] for line in open("/proc/self/status") if line.startswith("VmHWM")))
"""


def main(argv: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mice", type=int, default=40, help="for the accuracy; each walks for two minutes")
    parser.add_argument("--videos", type=int, nargs="*", default=[20, 200], help="the sizes of the studies")
    parser.add_argument("--frames", type=int, default=18_000, help="of each of their videos")
    args = parser.parse_args(argv)
    mice = [labels_of(seed, round(120 * FPS)) for seed in range(args.mice)]
    for part, noise_px in product((None, "mean"), (0, 1)):
        errors = np.abs([errors_percent(*mouse, noise_px, part) for mouse in mice])
        for name, values in zip(("distance", "time in a zone"), errors.T, strict=True):
            spread = f"median {np.nanmedian(values):.2f} %, worst {np.nanmax(values):.2f} %"
            sys.stdout.write(f"{part or 'middle'}, {noise_px} px of noise, error of {name}: {spread}\n")

    xy, visible = labels_of(0, args.frames)
    at_rest = result_of(np.broadcast_to(xy[0], xy.shape), np.ones_like(visible), noise_px=1)
    for part in (None, "nose"):
        [row] = retracker.summarise({"mouse": at_rest}, part=part).rows
        share = row["distance_px"] / (SPEED * args.frames)
        sys.stdout.write(f"at rest with 1 px of noise, {row['part']}: {100 * share:.2f} % of a walk\n")
    for num_videos in args.videos:
        sys.stdout.write(f"{num_videos} videos: {cost(result_of(xy, visible, noise_px=1), num_videos)}\n")
    return 0


def labels_of(seed: int, num_frames: int) -> tuple[np.ndarray, np.ndarray]:
    field = OpenField(num_frames, np.random.default_rng(seed))
    xy, visible = zip(*map(field.parts_in, range(num_frames)), strict=True)
    return np.stack(xy), np.stack(visible)


def result_of(xy: np.ndarray, visible: np.ndarray, noise_px: int) -> retracker.TrackResult:
    tracks = torch.from_numpy(xy + np.random.default_rng(0).normal(0, noise_px, xy.shape)).float()
    return retracker.TrackResult(
        tracks=tracks,
        visible=torch.from_numpy(visible),
        confidence=0.95 * torch.from_numpy(visible),
        names=tuple(PARTS),
        fps=FPS,
        size=(SIZE, SIZE),
    )


def errors_percent(
    xy: np.ndarray, visible: np.ndarray, noise_px: int, part: str | None
) -> tuple[float, float]:
    """Compare the table with the true centre, which includes the parts under the shelter."""
    setup = retracker.Setup(zones=[retracker.Circle("middle", (SIZE / 2, SIZE / 2), RADIUS)])
    [row] = retracker.summarise({"mouse": result_of(xy, visible, noise_px)}, setup, part=part).rows
    centre = (xy if part == "mean" else xy[:, [0, -1]]).mean(1)  # the ends are the nose and the tail's base
    distance = np.linalg.norm(np.diff(centre, axis=0), axis=1).sum()
    seconds = (np.linalg.norm(centre - SIZE / 2, axis=1) <= RADIUS).sum() / FPS
    return 100 * (row["distance_px"] / distance - 1), 100 * (row["time_in_middle_s"] / seconds - 1)


def cost(result: retracker.TrackResult, num_videos: int) -> str:
    with TemporaryDirectory() as folder:
        for n in range(num_videos):
            write_tracks_npz(Path(folder, f"{n}_tracks.npz"), result, f"{n}.mp4")
        before = os.times()
        one_core = os.environ | {"OMP_NUM_THREADS": "1"}
        peak_kb = int(subprocess.check_output([sys.executable, "-c", MEASURE, folder], env=one_core))
        after = os.times()
    seconds = after.children_user + after.children_system - before.children_user - before.children_system
    return f"{seconds:.1f} s of the processor, peak memory {peak_kb / 1024:.0f} MB"


if __name__ == "__main__":
    sys.exit(main())
