"""Look at rendered clips: a contact sheet (PNG), one clip a row, with their tracks."""

from pathlib import Path

import torch
from einops import rearrange
from jaxtyping import UInt8
from torch import Tensor

from retracker.commands.arguments import OneLineParser
from retracker.data.synthetic import ClipSettings
from retracker.data.synthetic.clip import render_one
from retracker.media.image import write_image
from retracker.types import VideoSample

DOT = 1  # radius, px


def main() -> None:
    parser = OneLineParser(prog="synthetic_sheet", description=__doc__)
    parser.add_argument("out", type=Path, help="the PNG to write")
    parser.add_argument("--difficulty", default="train")
    parser.add_argument("--clips", type=int, default=6)
    parser.add_argument("--frames", type=int, default=48)
    parser.add_argument("--columns", type=int, default=8)
    parser.add_argument("--size", type=int, default=128)
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--points", type=int, default=24)
    parser.add_argument("--plain", action="store_true", help="no dots")
    arguments = parser.parse_args()
    size = arguments.size
    settings = ClipSettings(arguments.difficulty, arguments.frames, arguments.points, size, size)
    picked = torch.linspace(0, arguments.frames - 1, arguments.columns).round().long()
    clips = [render_one(arguments.seed + index, settings) for index in range(arguments.clips)]
    videos = [clip.video if arguments.plain else with_dots(clip) for clip in clips]
    write_image(arguments.out, rearrange(torch.stack(videos)[:, picked], "b t c h w -> c (b h) (t w)"))


def with_dots(clip: VideoSample) -> UInt8[Tensor, "T 3 H W"]:
    """The frames with a dot per point: filled where it is visible, dark where it is hidden."""
    video, (height, width) = clip.video.clone(), clip.video.shape[-2:]
    colours = torch.rand(clip.tracks.shape[1], 3, generator=torch.Generator().manual_seed(0)) * 205 + 50
    for frame, points, flags in zip(video, clip.tracks.long().tolist(), clip.visible, strict=True):
        for (x, y), visible, colour in zip(points, flags, colours.byte(), strict=True):
            if DOT <= x < width - DOT and DOT <= y < height - DOT:
                patch = frame[:, y - DOT : y + DOT + 1, x - DOT : x + DOT + 1].zero_()
                (patch if visible else patch[:, 1:2, 1:2])[:] = colour[:, None, None]
    return video


if __name__ == "__main__":
    main()
