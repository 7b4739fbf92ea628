"""How far points move and how long they are hidden, in a training's data and in TAP-Vid DAVIS.

    python tools/motion_statistics.py /data data=scenes

Pairs of images are left out. Of each DAVIS video, as many frames count as a training clip has.
"""

import sys
from collections.abc import Iterable, Sequence
from itertools import count, groupby, islice

import numpy as np
import torch

from retracker.configuration import build_data, compose_config, run_command
from retracker.data.datasets.tapvid import TapVid
from retracker.options import OneLineParser, positive
from retracker.shell import say
from retracker.types import VideoSample

QUANTILES = 0.1, 0.5, 0.9, 0.99


def main(argv: Sequence[str]) -> int:
    parser = OneLineParser(prog="motion_statistics.py", description=__doc__.splitlines()[0])
    parser.add_argument("data_root", help="the folder that holds tapvid_davis")
    parser.add_argument("--clips", type=positive, default=200, help="of the training (default: 200)")
    parser.add_argument("overrides", nargs="*", help="those of retracker train")
    args = parser.parse_intermixed_args(argv)
    cfg = compose_config("train", args.overrides, strict=True)
    davis, stream = TapVid(args.data_root, "davis"), build_data(cfg).stream
    frames = (range(min(cfg.data.window.num_frames, davis.num_frames(n))) for n in range(len(davis)))
    clips = (clip for clip in map(stream.__getitem__, count()) if len(clip.video) > 2)

    say(f"{'':36} quantiles {QUANTILES}")
    for name, samples in ("DAVIS", map(davis.read, count(), frames)), ("training", islice(clips, args.clips)):
        for what, values in statistics(samples).items():
            quantiles = np.quantile(values or [np.nan], QUANTILES)
            say(f"{name:9}{what:27} {' '.join(f'{x:7.2f}' for x in quantiles)}   mean {np.mean(values):.2f}")
    return 0


def statistics(clips: Iterable[VideoSample]) -> dict[str, list[float]]:
    """A point counts from the first frame in which it is visible. Outside the frame it is hidden."""
    steps: list[float] = []
    shares: list[float] = []
    lengths: list[float] = []
    for clip in clips:
        tracks = clip.tracks * 256 / torch.tensor(clip.video.shape[:1:-1])
        steps += tracks.diff(dim=0).norm(dim=-1)[clip.visible[1:] & clip.visible[:-1]].tolist()
        counts = clip.visible.cummax(0).values & clip.labelled
        hidden = counts & ~clip.visible
        shares.append(100 * hidden[counts].float().mean().item())
        lengths += [
            len(list(run)) for row in hidden.T.tolist() for is_hidden, run in groupby(row) if is_hidden
        ]
    return {"step, px at 256 x 256": steps, "hidden in a clip, %": shares, "occlusion, frames": lengths}


if __name__ == "__main__":
    sys.exit(run_command(main))
