"""python tools/make_sample.py: render the packaged sample video again."""

from pathlib import Path

from retracker import SAMPLE_VIDEO
from retracker.commands.arguments import OneLineParser
from retracker.data.synthetic import ClipSettings
from retracker.data.synthetic.clip import render_one
from retracker.media.video_writer import write_video

SEED = 5
FPS = 12
# All textures are procedural, so that the package holds nobody's photograph.
SETTINGS = ClipSettings(
    "medium",
    num_frames=30,
    num_points=4,
    height=288,
    width=384,
    photo_share=0,
    weak=0,
    shaded=1,
    photometric=False,
)


def main() -> None:
    parser = OneLineParser(prog="make_sample", description=__doc__)
    parser.add_argument(
        "--out", type=Path, default=SAMPLE_VIDEO, help="the video (default: the packaged one)"
    )
    write_video(parser.parse_args().out, render_one(SEED, SETTINGS).video, FPS)


if __name__ == "__main__":
    main()
