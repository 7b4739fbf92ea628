"""python tools/transfer.py [CLIP[@FIRST_FRAME] ...] [--opencv-doc FOLDER]: accuracy on real footage.

Clips are scored by cycle consistency: points are tracked forward, then backward by a new run. A point
survives if it is visible at both ends and returns to within 8 px of its start.

  cycle error   median error of the points that the tracker keeps
  half within   median error of all points; lost ones count as infinite
  of all        mean error of all points, lost or not
  of textured   only points with a Shi-Tomasi response above 1 % of the frame's largest
  still         drift after the forward pass in regions that are known not to move (--still)

A tracker that never moves, or retraces its own drift, is cycle-consistent too: look at the pictures.

Image pairs with ground truth (scikit-image's motorcycle; OpenCV's graf and aloe, if their folder is given)
are tracked as clips of two frames and scored in px at 256 x 256. Baselines: Lucas-Kanade, and no motion.
"""

import argparse
import json
import math
import re
import sys
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

import numpy as np
import skimage
import torch
from omegaconf import OmegaConf
from rich.console import Console
from rich.table import Table
from torch import Tensor

from retracker.benchmarks.baselines import stay
from retracker.benchmarks.methods import load_method
from retracker.benchmarks.protocol import Tracker, size_of
from retracker.commands.arguments import OneLineParser
from retracker.configuration import config_dir, run_command
from retracker.geometry.coords import rescale
from retracker.geometry.homography import from_indices, transform
from retracker.labelling.labeller import Cycle, cycle
from retracker.matching.matcher import grid_points
from retracker.media.files import write_text
from retracker.media.image import read_frame, read_image, write_image
from retracker.media.video import read_frames
from retracker.metrics.tapvid import THRESHOLDS
from retracker.options import add_device
from retracker.shell import check_positive, load_model
from retracker.tracking.video import track
from retracker.visualize.drawing import join_horizontally, to_array, to_image
from retracker.visualize.tracks import TrackPainter

RASTER = (256, 256)
STILL = 1.0  # px of the clip
SHOWN = 4  # frames of a clip that are drawn
GAP_PX = 6
WIDTH = 160  # characters of the tables in a file or a pipe

Truth = Callable[[Tensor], tuple[Tensor, Tensor]]  # of points (N, 2): where they are, and if that is known


def main(argv: list[str] | None = None) -> int:
    """Measure, print two tables, write pictures and results.json; returns the exit code."""
    return run_command(run, argv)


def run(words: list[str]) -> None:
    arguments = parse(words)
    torch.set_num_threads(arguments.threads)
    options = {"image_size": arguments.image_size, "subpixel": not arguments.no_subpixel}
    trackers: dict[str, Tracker] = {
        "stay": stay,
        "lucas_kanade": load_method(OmegaConf.load(config_dir() / "tracker" / "lucas_kanade.yaml")).method,
        "ReTracker": partial(track, load_model(arguments.ckpt, arguments.device), **options),
    }
    queries = {name: query_points(name, arguments) for name in arguments.clips}  # mistakes show at once
    clips, pairs = {}, {}
    for name, (points, still) in queries.items():
        path, at, start = name.partition("@")
        video, title = frames_of(name, arguments.frames), Path(path).stem + (f" from {start}" if at else "")
        found = {method: cycle(tracker, video, points) for method, tracker in trackers.items()}
        clips[title] = {method: scores_of(one, still) for method, one in found.items()}
        write_image(arguments.out / f"{title.replace(' ', '_')}.png", picture(video, found))
    for name, pair in pairs_with_truth(arguments.opencv_doc).items():
        pairs[name] = {method: measure_pair(*pair, one, arguments.grid) for method, one in trackers.items()}
    console = Console(width=None if sys.stdout.isatty() else WIDTH)
    for title, rows in (("clips, forward and back", clips), ("pairs with known truth", pairs)):
        if rows:
            console.print(table_of(title, rows))
    scores = as_json({"clips": clips, "pairs": pairs})
    write_text(arguments.out / "results.json", json.dumps(scores, indent=2) + "\n")
    console.print(f"pictures and results.json: {arguments.out}")


def parse(words: list[str]) -> argparse.Namespace:
    parser = OneLineParser(prog="transfer", description=__doc__)
    parser.add_argument("clips", nargs="*", help="video files; clip.mp4@120 starts at frame 120")
    parser.add_argument("--ckpt", default="tiny")
    parser.add_argument("--frames", type=int, default=48, help="how far forward, in frames (default: 48)")
    parser.add_argument("--grid", type=int, default=16, help="points per side (default: 16)")
    parser.add_argument("--image-size", type=int, help="working size: about N x N px")
    parser.add_argument("--no-subpixel", action="store_true", help="skip sub-pixel refinement")
    still = "px: a region of all clips that is static and never occluded; may be repeated"
    options = {"action": "append", "default": [], "type": rectangle, "metavar": "X0,Y0,X1,Y1"}
    parser.add_argument("--still", help=still, **options)
    parser.add_argument("--opencv-doc", type=Path, help="examples/data of OpenCV's documentation: graf, aloe")
    parser.add_argument("--threads", type=int, default=1)
    parser.add_argument("--out", type=Path, default=Path("outputs/transfer"))
    add_device(parser)
    arguments = parser.parse_args(words)
    if arguments.frames < 1 or arguments.grid < 1:
        raise ValueError("--frames and --grid must be at least 1")
    check_positive("--image-size", arguments.image_size)
    if arguments.still and not arguments.clips:
        raise ValueError("--still: of clips, and none is given")
    return arguments


def rectangle(text: str) -> Tensor:
    """(left, top), (right, bottom)."""
    numbers = [float(word) for word in text.split(",")]
    if len(numbers) != 4 or not (numbers[0] < numbers[2] and numbers[1] < numbers[3]):
        raise argparse.ArgumentTypeError(f"expected left,top,right,bottom in px, got {text!r}")
    return torch.tensor(numbers).reshape(2, 2)


def frames_of(name: str, steps: int) -> Tensor:
    """The frames ``first`` to ``first + steps`` of a video given as path@first, T 3 H W uint8."""
    path, at, start = name.partition("@")
    start = start if at else "0"
    if not start.isdecimal():
        raise ValueError(f"{name}: expected a frame number after @, got {start!r}")
    return read_frames(path, range(int(start), int(start) + steps + 1))


def query_points(name: str, arguments: argparse.Namespace) -> tuple[Tensor, Tensor]:
    """The points (N, 2) that are tracked through a clip, and which of them lie in a static region."""
    points = grid_points(*size_of(frames_of(name, 0)), arguments.grid)
    still = torch.zeros(len(points), dtype=torch.bool)
    for low, high in arguments.still:
        still |= ((points >= low) & (points < high)).all(-1)
    if arguments.still and not still.any():
        raise ValueError(f"{name}: --still: no point of the grid lies in these parts")
    return points, still


def scores_of(found: Cycle, still: Tensor) -> dict[str, float]:
    """Cycle consistency of all points, and the drift of static points after the forward pass."""
    scores = found.scores()
    if not still.any():
        return scores
    off = (found.there.tracks[-1] - found.there.tracks[0])[still].norm(dim=-1)
    near = 100 * (off < STILL).float().mean().item()
    parts = {"still points": int(still.sum()), "still off px": off.median().item(), "still <1 px %": near}
    return scores | parts


def as_json(scores: object) -> object:
    """Nested mappings with null for what is infinite or not measured: JSON has no such numbers."""
    if isinstance(scores, Mapping):
        return {key: as_json(value) for key, value in scores.items()}
    return scores if math.isfinite(scores) else None


def measure_pair(
    image_a: Tensor, image_b: Tensor, truth: Truth, tracker: Tracker, grid: int
) -> dict[str, float]:
    """Shares of points found closer than each threshold, and their mean, in percent."""
    points = grid_points(*size_of(image_a), grid)
    where, known = truth(points)
    known = known & ((where >= 0) & (where < torch.tensor(size_of(image_b)[::-1]))).all(-1)
    video = torch.stack([image_a, image_b])
    found = tracker(video, torch.cat([torch.zeros(len(points), 1), points], dim=1)).tracks[-1]
    a, b = (rescale(x[known].float(), size_of(image_b), RASTER) for x in (found, where))
    shares = {f"<{t:g} px %": 100 * ((a - b).norm(dim=-1) < t).float().mean().item() for t in THRESHOLDS}
    return {"points": int(known.sum()), "delta_avg": sum(shares.values()) / len(shares)} | shares


def pairs_with_truth(folder: Path | None) -> dict[str, tuple[Tensor, Tensor, Truth]]:
    """Images of one size each, and where the points of the first are in the second."""
    data = Path(skimage.__file__).parent / "data"
    disparity = np.load(data / "motorcycle_disp.npz")["arr_0"]
    names = (data / "motorcycle_left.png", data / "motorcycle_right.png")
    pairs = {"motorcycle": (*map(read_image, names), partial(by_disparity, disparity=disparity))}
    if folder is not None:
        aloe = read_frame(folder / "aloeGT.png")[..., 0].astype(float)
        images = [read_image(folder / f"aloe{side}.jpg") for side in "LR"]
        pairs["aloe"] = (*images, partial(by_disparity, disparity=aloe))
        images = [read_image(folder / f"graf{number}.png") for number in (1, 3)]
        pairs["graf"] = (*images, partial(by_homography, matrix=opencv_matrix(folder / "H1to3p.xml")))
    return pairs


def by_disparity(points: Tensor, disparity: np.ndarray) -> tuple[Tensor, Tensor]:
    """A rectified stereo pair: px to the left in the second image; unknown where 0 or not finite."""
    column, row = points.long().unbind(-1)
    shift = torch.from_numpy(disparity[row.numpy(), column.numpy()].astype(np.float32))
    known = shift.isfinite() & (shift > 0)
    return points - torch.stack([torch.where(known, shift, 0.0), torch.zeros_like(shift)], dim=-1), known


def by_homography(points: Tensor, matrix: Tensor) -> tuple[Tensor, Tensor]:
    """A plane; the matrix counts pixels as OpenCV does, from the centre of the upper-left one."""
    moved, known = transform(from_indices(matrix), points.double())
    return moved.float(), known


def opencv_matrix(path: Path) -> Tensor:
    """The first 3 x 3 matrix of an OpenCV storage file."""
    found = re.search(r"<data>(.*?)</data>", path.read_text(), re.DOTALL)
    numbers = [float(word) for word in found[1].split()] if found else []
    if len(numbers) != 9:
        raise ValueError(f"{path}: expected a 3 x 3 matrix in <data>, got {len(numbers)} numbers")
    return torch.tensor(numbers, dtype=torch.float64).reshape(3, 3)


def picture(video: Tensor, found: Mapping[str, Cycle]) -> Tensor:
    """Frames from first to last with the tracks of each tracker but "stay", a row each."""
    times = torch.linspace(0, len(video) - 1, SHOWN).round().long().tolist()
    rows = []
    for method, result in found.items():
        if method != "stay":
            painter = TrackPainter(result.there.tracks, result.there.visible)
            rows.append(join_horizontally([to_array(painter.draw(video[t], t)) for t in times], GAP_PX))
    return to_image(np.concatenate(rows))


def table_of(title: str, rows: Mapping[str, Mapping[str, Mapping[str, float]]]) -> Table:
    columns = list(next(iter(next(iter(rows.values())).values())))
    table = Table("", "tracker", *columns, title=title)
    for name, answers in rows.items():
        for method, scores in answers.items():
            table.add_row(name, method, *[shown(column, scores[column]) for column in columns])
        table.add_section()
    return table


def shown(column: str, value: float) -> str:
    """Counts, shares and distances with suitable precision."""
    if isinstance(value, int):
        return str(value)
    return f"{value:.2f}" if column.endswith(" px") else f"{value:.1f}"


if __name__ == "__main__":
    sys.exit(main())
