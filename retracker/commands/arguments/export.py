"""The parser of ``retracker export``."""

import argparse
from collections.abc import Sequence
from pathlib import Path

from retracker.options import OneLineParser

ABOUT = """Export the network as a graph for ONNX and torch.export.

Writes track.onnx, track.pt2 and track.json. The graph takes one frame and a state, and returns
the predictions and the next state. Needs pip install "retracker[export]".

The graph is then run in onnxruntime on rendered clips, and on --video if given:
  a step  Both runtimes get the same state in every frame. Visible positions (in pixels) and
          confidences must differ by less than 1e-3, or the exit code is 1.
  alone   Each runtime continues from its own state. Rounding errors add up, most of all for
          occluded points, so these differences are only reported."""


def parse_export(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = OneLineParser(prog="retracker export", description=ABOUT)
    add = parser.add_argument
    add("--out", type=Path, required=True, help="folder for the files")
    weights = "tiny (default), other packaged weights, hf://USER/NAME, or a .ckpt or .safetensors file"
    add("--ckpt", default="tiny", help=weights)
    add("--height", type=int, default=256, help="of the frames, in pixels (default: %(default)s)")
    add("--width", type=int, default=256, help="of the frames, in pixels (default: %(default)s)")
    add("--points", type=int, default=64, help="slots for points; free ones cost as much (default: 64)")
    add("--frames", type=int, default=24, help="frames of each checked clip; 0: no check (default: 24)")
    add("--video", type=Path, help="also check on this video")
    arguments = parser.parse_args(argv)
    if arguments.frames < 0:
        parser.error(f"--frames: expected 0 or more, got {arguments.frames}")
    return arguments
