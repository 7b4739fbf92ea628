"""Parsers of the commands that work on a user's videos and images: track, match, visualize, boost, demo."""

import argparse
from collections.abc import Sequence
from pathlib import Path

from retracker.commands.arguments.measure import add_measuring
from retracker.media.labels import MIN_CONFIDENCE
from retracker.options import OneLineParser, add_device, frame_rate, positive
from retracker.study.batch.options import DEFAULT_GRID, DEFAULT_SPACING

# Copies of constants whose modules import torch; tests/commands/test_arguments.py keeps them equal.
TRACK_FORMATS = tuple(
    "npz csv deeplabcut h5 slp aftereffects jsx nuke 3dequalizer blender mp4 rrd colmap review".split()
)
MATCH_FORMATS = ("npz", "png")
COLOURS = ("point", "time", "confidence", "motion", "travel")
HIDDEN = ("ring", "dot", "skip")
EXTRACTORS = ("sift", "orb", "xfeat")
GEOMETRIES = ("homography", "fundamental", "essential")
SOLVERS = ("magsac", "ransac", "poselib")
THRESHOLD_PX = 3.0
MATCH_GRID, WARP_GRID = 32, 64  # points, and tiles, a side

SHEET_FRAMES = 6
TRAIL = "12"
FILE = "file"  # --descriptor for precomputed features
NO_SUBPIXEL = "skip sub-pixel refinement: faster, less precise"
TRACK = """Track points through videos.

  retracker track sample --grid 10                       a grid on the packaged clip
  retracker track clip.mp4 --points "0,320,180"          one point, given as frame,x,y
  retracker track walk.mp4 --cover 300                   points wherever the camera looks
  retracker track clip.mp4 --queries clicks.csv --save csv,mp4
  retracker track videos/ --queries mouse.safetensors    the points of a learnt detector
  retracker track photos/ --queries mouse.safetensors --stills --animals 3

It writes VIDEO_tracks.npz, and VIDEO_tracks.mp4 with the tracks drawn on the video."""


def _add_model(parser: OneLineParser) -> None:
    add = parser.add_argument
    add(
        "--ckpt",
        default="tiny",
        help="tiny (default), other packaged weights, hf://USER/NAME, or a .ckpt or .safetensors file",
    )
    add_device(parser)
    size = "working size, about N x N pixels (default: the model's; less for small videos)"
    add("--image-size", type=int, metavar="N", help=size)


def _add_dino_every(parser: OneLineParser) -> None:
    every = "run DINOv2 on one frame in N; 4 tracks a few points twice as fast (default: the model's)"
    parser.add_argument("--dino-every", type=positive, metavar="N", help=every)


def _add_output(parser: OneLineParser, formats: tuple[str, ...], default: str) -> None:
    add = parser.add_argument
    add("--save", default=default, help=f"comma-separated, of: {', '.join(formats)} (default: {default})")
    add("--out", type=Path, default=Path("."), help="folder for the files (default: this one)")


def _add_frames(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("--start", type=int, default=0, help="the first frame (default: 0)")
    add("--end", type=int, help="the frame before which to stop")
    add("--stride", type=int, default=1, help="take every N-th frame")
    add("--max-frames", type=int, help="stop after this many frames")
    rate = "frames per second when filming, such as 240 or 1/30 (default: what the file says)"
    add("--fps", type=frame_rate, metavar="RATE", help=rate)


def _add_batches(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("--points-per-chunk", type=int, metavar="N", help="at most N points at a time (default: what fits)")
    batch = "points that go through the network at once (default: on a GPU all that fit; all that interact)"
    add("--group-size", type=int, metavar="N", help=batch)


def _add_queries(parser: OneLineParser) -> None:
    add = parser.add_argument
    points = parser.add_mutually_exclusive_group().add_argument
    queries = "a learnt detector; .csv of rows t,x,y; .npz of tracks; a .retracker; labels or a project"
    programs = "DeepLabCut, SLEAP, napari, Fiji or Tracker"
    for_each = "for many videos, a folder with a file for each, or a table with a column video"
    points("--queries", type=Path, metavar="PATH", help=f"{queries} of {programs}; {for_each}")
    points("--points", metavar="'T,X,Y;...'", help="queries as frame,x,y")
    points("--grid", type=int, metavar="N", help=f"N x N points (default: {DEFAULT_GRID})")
    points("--dense", type=int, metavar="PX", help="points PX pixels apart; 1: every pixel")
    cover = "keep about N visible points all over the video, or over --mask: new ones replace the lost"
    points("--cover", type=positive, metavar="N", help=cover)
    mask = "points where an image of the frame's size is neither black nor transparent"
    add("--mask", type=Path, metavar="PATH", help=f"{mask}; for many videos, a folder with one for each")
    on_mask = parser.add_mutually_exclusive_group().add_argument
    on_mask(
        "--spacing", type=int, metavar="PX", help=f"between points in a mask (default: {DEFAULT_SPACING})"
    )
    on_mask("--mask-points", type=positive, metavar="N", help="exactly N points, spread evenly over a mask")
    keyframes = "named queries or labels that win over a detector"
    add("--keyframes", type=Path, metavar="PATH", help=keyframes)
    add("--animals", type=positive, metavar="N", help="a detector finds up to N (default: as labelled)")
    add(
        "--every-frame",
        action="store_true",
        help="a detector's network looks at every frame, which is slower",
    )
    add("--stills", action="store_true", help="the images are unrelated: a detector searches each by itself")
    add("--names", metavar="A,B,...", help="names of the queries; those of one name are keyframes of a point")
    add("--min-distance", type=float, metavar="PX", help="no two named points are visible within PX pixels")


def _part(text: str) -> tuple[int, int]:
    number, _, count = text.partition("/")
    if not (number.isdecimal() and count.isdecimal() and 1 <= int(number) <= int(count)):
        raise argparse.ArgumentTypeError(f"expected K/N with K from 1 to N, such as 3/16, got {text!r}")
    return int(number), int(count)


def _frames(text: str) -> int | tuple[int, ...]:
    """A single frame stays a number, by which its earlier results are known."""
    try:
        frames = tuple(sorted({int(word) for word in text.split(",")}))
    except ValueError:
        raise argparse.ArgumentTypeError(
            f"expected a frame, or several as in 0,30,60, got {text!r}"
        ) from None
    return frames if len(frames) > 1 else frames[0]


def _add_jobs(parser: OneLineParser) -> None:
    add = parser.add_argument
    jobs = "processes that share the videos (default: one for each GPU, or as the cores and memory allow)"
    add("--jobs", type=positive, metavar="N", help=jobs)
    add("--part", type=_part, metavar="K/N", help="only every N-th video, from the K-th on: for job arrays")


def parse_track(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = OneLineParser(prog="retracker track", usage="%(prog)s VIDEO ... [options]", description=TRACK)
    add = parser.add_argument
    videos = "a video, a folder or pattern of frames or videos, a camera's number, a URL"
    add("video", nargs="+", help=f"{videos}; sample: a packaged clip")
    _add_queries(parser)
    add_measuring(parser)
    starts = "the frame in which a grid or a mask begins, or several (default: the first)"
    add("--grid-frame", type=_frames, metavar="T,...", help=starts)

    add("--backward", action="store_true", help="also track backward from each query")
    add("--check", action="store_true", help="track back, and lower the confidence of what does not return")
    add("--scenes", action="store_true", help="track nothing; list the scenes between hard cuts")
    _add_frames(parser)
    add("--max-size", type=int, metavar="N", help="longest frame side for refinement and drawing")
    _add_batches(parser)
    _add_jobs(parser)
    add("--precision", choices=("fp32", "bf16"), default="fp32", help="the network's precision")
    add("--no-subpixel", dest="subpixel", action="store_false", help=NO_SUBPIXEL)
    visible = "minimum probability for a visible point, in [0, 1] (default: the model's)"
    add("--visible-threshold", type=float, metavar="P", help=visible)
    add(
        "--compile", action="store_true", help="fuse the operators: may be faster, after minutes of compiling"
    )
    _add_model(parser)
    _add_dino_every(parser)
    _add_output(parser, TRACK_FORMATS, default="npz,mp4")
    confident = f"of a position in DeepLabCut's file; 0 keeps hidden ones, too (default: {MIN_CONFIDENCE})"
    add("--min-confidence", type=float, metavar="P", help=confident)
    arguments = parser.parse_args(argv)
    for name in ("queries", "points", "grid", "dense"):  # a mask goes with --cover alone
        if arguments.mask is not None and getattr(arguments, name) is not None:
            parser.error(f"argument --mask: not allowed with argument --{name}")
    return arguments


def _add_geometry(parser: OneLineParser) -> None:
    add = parser.add_argument
    add("--geometry", choices=GEOMETRIES, help="verify matches with this two-view model")
    add("--solver", choices=SOLVERS, help=f"the robust estimator (default: {SOLVERS[0]})")
    add("--threshold", type=float, metavar="PX", help=f"the inlier threshold (default: {THRESHOLD_PX:g})")
    add("--camera-a", metavar="FX,FY,CX,CY", help="intrinsics in pixels, for an essential matrix")
    add("--camera-b", metavar="FX,FY,CX,CY", help="intrinsics of B (default: those of A)")
    add("--assume-overlap", action="store_true", help="fit a geometry even to images that seem unrelated")


def parse_match(argv: Sequence[str] | None) -> argparse.Namespace:
    parser = OneLineParser(prog="retracker match", description="Find the points of one image in another.")
    add = parser.add_argument
    add("image_a", type=Path, nargs="?", help="the image whose points are looked for")
    add("image_b", type=Path, nargs="?", help="the image they are looked for in")
    add("--pairs", type=Path, metavar="LIST", help="a file of lines 'A B' instead")
    points = parser.add_mutually_exclusive_group().add_argument
    points("--grid", type=int, help=f"points a side (default: {MATCH_GRID})")
    points("--corners", type=int, metavar="N", help="up to N corners instead: best for a pose")
    points("--queries", type=Path, metavar="CSV", help="a file of lines x,y (pixels of A)")
    points("--points", metavar="'X,Y;...'", help="points of A, in pixels")
    add("--mutual", action="store_true", help="match in both directions, keep consistent matches")
    add("--no-subpixel", dest="subpixel", action="store_false", help=NO_SUBPIXEL)
    add("--no-rectify", dest="rectify", action="store_false", help="do not warp far-apart views: faster")
    threshold = "minimum probability of a match, in [0, 1] (default: the model's)"
    add("--match-threshold", type=float, metavar="P", help=threshold)
    add("--num", type=int, help="sample this many confident matches, spread over the scene")
    add("--seed", type=int, default=0, help="the seed of that sample (default: 0)")
    _add_geometry(parser)
    stitch = "write only a panorama: of A, B and further images, each of which overlaps the one before"
    add("--stitch", type=Path, nargs="*", metavar="MORE", help=stitch)
    add("--warp", action="store_true", help="also a semi-dense warp: flow and certainty")
    add("--warp-grid", type=int, help=f"tiles a side of that warp (default: {WARP_GRID})")
    _add_model(parser)
    _add_output(parser, MATCH_FORMATS, default="npz,png")
    arguments = parser.parse_args(argv)
    missing = [name for name in ("image_a", "image_b") if getattr(arguments, name) is None]
    missing = missing[len(arguments.stitch or ()) :]  # which may have taken them
    if missing and arguments.pairs is None:
        parser.error(f"the following arguments are required: {', '.join(missing)} (or --pairs)")
    return arguments


def parse_visualize(argv: Sequence[str] | None) -> argparse.Namespace:
    about = "Draw tracks onto their video; several files side by side."
    parser = OneLineParser(prog="retracker visualize", description=about)
    add = parser.add_argument
    add("video", type=Path, help="the video, or folder of its frames, that was tracked")
    add("tracks", type=Path, nargs="+", help=".npz or .csv files of retracker track")
    add("--truth", type=Path, metavar="TRACKS", help="true tracks of the same points")
    add("--trail", help=f"frames that a trail reaches back, or all (default: {TRAIL})")
    add("--hidden", choices=HIDDEN, default="ring", help="how hidden points are drawn")
    colour = "colour code; motion: flow to the next frame, travel: flow since the query"
    add("--colour", "--color", choices=COLOURS, default="point", help=colour)
    add("--compensate", action="store_true", help="remove camera motion from the trails")
    add("--lines", action="store_true", help="match lines from the query frame to the others")
    block = "a space-time plot: K frames as stacked sheets, with the tracks between them"
    add("--spacetime", type=int, metavar="K", help=block)
    turn = "degrees from which --spacetime is seen; a video swings between two (default: 40, or 15,65)"
    add("--turn", metavar="A[,B]", help=turn)
    add("--dim", type=float, default=0.25, help="fade the video, 0..1")
    add("--zoom", type=int, help="integer zoom (default: enough to see small videos)")
    add("--size", type=float, default=1.0, help="scale of marks and trails")
    add("--no-legend", dest="legend", action="store_false", help="no colour legend and no point ids")
    add("--titles", metavar="A,B", help="panel titles (default: the file names)")
    add("--start", type=int, help="the first frame that is drawn")
    add("--end", type=int, help="the frame before which to stop")
    shown = parser.add_mutually_exclusive_group().add_argument
    shown("--frame", type=int, help="the frame that an image shows")
    shown("--sheet", type=int, help=f"or how many it shows (default: {SHEET_FRAMES})")
    out = ".mp4, .gif, or one image (default: VIDEO_visualized.mp4 or VIDEO_spacetime.png)"
    add("--out", type=Path, help=out)
    return parser.parse_args(argv)


def parse_boost(argv: Sequence[str] | None) -> argparse.Namespace:
    about = "Boost the descriptors of images with FeatureBooster."
    parser = OneLineParser(prog="retracker boost", description=about)
    add = parser.add_argument
    add("images", type=Path, nargs="+", metavar="IMAGE")
    finder = "feature extractor; file: precomputed features, see --features and --suffix"
    add("--descriptor", choices=(*EXTRACTORS, FILE), required=True, help=finder)
    booster = "the booster (required): of retracker train +experiment=booster, or a released .pth"
    add("--ckpt", metavar="FILE", help=booster)
    add("--out", type=Path, default=Path("."), help="folder for the files")
    add("--max-keypoints", type=int, default=2048, metavar="N", help="keep the strongest N")
    add_device(parser)
    add("--features", type=Path, metavar="DIR", help="folder of precomputed features (default: the image's)")
    add("--suffix", default=".npz", help="features of x.jpg are in x<SUFFIX> (default: .npz)")
    centre = "the coordinate of the upper-left pixel's centre in those files (default: 0)"
    add("--pixel-centre", type=float, choices=(0.0, 0.5), default=0.0, help=centre)
    return parser.parse_args(argv)


def parse_demo(argv: Sequence[str] | None) -> argparse.Namespace:
    about = "Click points in a video and watch them tracked."
    parser = OneLineParser(prog="retracker demo", description=about)
    add = parser.add_argument
    add(
        "video",
        type=Path,
        nargs="?",
        help="a video, a folder of videos, a project (ReTracker, DeepLabCut, SLEAP) or finished tracks",
    )
    add("--detector", type=Path, metavar="FILE", help="a detector of retracker learn, to apply to the video")
    _add_model(parser)
    _add_dino_every(parser)
    add("--host", default="127.0.0.1", help="the address to listen on (default: 127.0.0.1)")
    add("--port", type=int, default=7860, help="0: any free port (default: 7860)")
    add("--max-upload-mb", type=int, default=500, metavar="N", help="upload limit (default: 500)")
    add("--no-browser", action="store_true", help="do not open a browser")
    return parser.parse_args(argv)
