"""``retracker match``: match two images or a list of pairs, or stitch a panorama."""

import argparse
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise, product
from pathlib import Path
from typing import Any

import numpy as np
from jaxtyping import Float, Float64
from torch import Tensor

from retracker.commands.arguments import MATCH_FORMATS
from retracker.commands.shell import (
    check_folder,
    check_image_size,
    check_positive,
    complain,
    load_model,
    naming_memory_errors,
    parse_formats,
    parse_numbers,
    say,
)
from retracker.commands.tables import POSITION, parse_points, read_queries
from retracker.configuration import RunFailed
from retracker.host import MISTAKE
from retracker.inference.frames import FLAT_LEVELS, View, check_probability
from retracker.inference.matching import (
    DEFAULT_GRID,
    DEFAULT_WARP_GRID,
    Matches,
    PairMatcher,
    Warp,
    warp_pair,
)
from retracker.inference.panorama import stitch
from retracker.inference.verification import (
    SOLVERS,
    THRESHOLD_PX,
    Geometry,
    NoGeometryError,
    check_question,
    verify,
)
from retracker.media.files import write_npz
from retracker.media.image import write_image
from retracker.media.text_tables import open_text
from retracker.visualize.drawing import to_array, to_image
from retracker.visualize.matches import draw_matches, draw_verified, draw_warp, readable, readable_height

PROGRAM = "retracker match"
# Blanks belong to a name in quotes or behind a backslash, as in a shell; an apostrophe is no quote.
NAME = re.compile(r"""(?:"[^"]*"|(?<![^\s/\\])'[^']*'(?=\s|$)|\\ |\S)+""")
QUOTED = re.compile(r"""\"([^"]*)"|(?<![^\s/\\])'([^']*)'$|\\( )""")
MAX_PRINTED = 20  # points; more are looked up in the file
STITCH_CORNERS = 1024


def run(arguments: argparse.Namespace) -> int:
    """Returns the exit code. In a list, broken pairs are reported and do not stop the others."""
    check_arguments(arguments)
    formats, points = parse_formats(arguments.save, MATCH_FORMATS), chosen_points(arguments)
    verification = verification_options(arguments)
    check_folder("--out", arguments.out)
    lines = None if arguments.pairs is None else read_pairs(arguments.pairs)
    model = load_model(arguments.ckpt, arguments.device)
    matcher = PairMatcher(
        model,
        arguments.image_size,
        match_threshold=arguments.match_threshold,
        rectify=not arguments.no_rectify,
    )
    if arguments.stitch is not None:
        given = (arguments.image_a, arguments.image_b, *arguments.stitch)
        write_panorama(matcher, [path for path in given if path is not None], arguments.out)
        return 0
    match = partial(match_pair, arguments, matcher, formats, points, verification)
    if lines is None:
        match([arguments.image_a, arguments.image_b], f"{arguments.image_a.stem}_{arguments.image_b.stem}")
        return 0
    num_broken = 0
    for line, stem in zip(lines, stems(lines), strict=True):
        try:
            with naming_memory_errors():
                match(line.paths(), stem)
        except (ValueError, OSError, RunFailed) as error:
            complain(f"{PROGRAM}: {arguments.pairs}, line {line.number}", error)
            num_broken += 1
    say(f"{len(lines) - num_broken} of {len(lines)} pairs matched")
    return MISTAKE if num_broken else 0


def check_arguments(arguments: argparse.Namespace) -> None:
    """Raise ValueError for invalid or conflicting options."""
    for option in ("num", "grid", "corners", "warp_grid"):
        check_positive(f"--{option.replace('_', '-')}", getattr(arguments, option))
    check_image_size(arguments.image_size)
    check_probability("--match-threshold", arguments.match_threshold)
    for option in ("solver", "threshold"):
        if getattr(arguments, option) is not None and arguments.geometry is None:
            raise ValueError(f"--{option}: of --geometry, which is not given")
    if arguments.warp_grid is not None and not arguments.warp:
        raise ValueError("--warp-grid: of --warp, which is not given")
    if arguments.pairs is not None and arguments.stitch is not None:
        raise ValueError("--stitch: expected the pictures themselves, not --pairs")
    if arguments.pairs is not None and arguments.image_a is not None:
        raise ValueError("--pairs: names the images itself, expected none beside it")


def chosen_points(arguments: argparse.Namespace) -> Float[Tensor, "N 2"] | None:
    """The points given one by one; None for a grid or corners."""
    if arguments.pairs is not None and (arguments.queries is not None or arguments.points is not None):
        raise ValueError("--pairs: matches grids or corners, expected neither --points nor --queries")
    if arguments.queries is not None:
        return read_queries(arguments.queries, POSITION)
    return None if arguments.points is None else parse_points(arguments.points, POSITION)


def verification_options(arguments: argparse.Namespace) -> tuple | None:
    """The arguments of ``verify`` that follow the points; None without --geometry."""
    cameras = []
    for option, text in (("--camera-a", arguments.camera_a), ("--camera-b", arguments.camera_b)):
        cameras.append(tuple(parse_numbers(text or "")))
        if text is not None and len(cameras[-1]) != 4:
            raise ValueError(f"{option}: expected four numbers fx,fy,cx,cy, got {text!r}")
    if any(cameras) and arguments.geometry != "essential":
        raise ValueError("--camera-a and --camera-b: expected only with --geometry essential")
    if arguments.geometry is None:
        return None
    if arguments.geometry == "essential" and not cameras[0]:
        raise ValueError("--geometry essential: expected --camera-a fx,fy,cx,cy (else ask for fundamental)")
    both = (cameras[0], cameras[1] or cameras[0]) if cameras[0] else None
    threshold = THRESHOLD_PX if arguments.threshold is None else arguments.threshold
    options = (arguments.geometry, arguments.solver or SOLVERS[0], threshold, both)
    check_question(*options)
    return options


def match_pair(
    arguments: argparse.Namespace,
    matcher: PairMatcher,
    formats: Sequence[str],
    points: Float[Tensor, "N 2"] | None,
    verification: tuple | None,
    paths: Sequence[Path],
    stem: str,
) -> None:
    """Match two images, print a summary, and write ``<stem>_matches`` and ``<stem>_warp``."""
    a, b = paths
    views = matcher.encoder.open(a), matcher.encoder.open(b)
    if arguments.camera_a is not None and arguments.camera_b is None and views[0].size != views[1].size:
        raise ValueError("--camera-b: expected one, since the images are not of one size")
    options = {name: getattr(arguments, name) for name in ("corners", "mutual", "num", "seed")}
    grid = arguments.grid or DEFAULT_GRID
    found = matcher.match(a, b, points, grid, subpixel=not arguments.no_subpixel, **options)
    say(f"{len(found)} matches of {a} in {b}")
    print_points(points, found, sampled=arguments.num is not None)
    for path, view in zip(paths, views, strict=True):
        if (view.image.flatten(1).amax(1) - view.image.flatten(1).amin(1)).max() <= FLAT_LEVELS:
            say(f"{path} is of one colour: there is nothing in it to match")

    geometry, verified = (None, {}) if verification is None else verify_matches(found, verification)
    outputs = [("matches", vars(found) | verified, partial(draw_found, found, views, geometry))]
    if arguments.warp:
        warp = warp_pair(matcher, a, b, arguments.warp_grid or DEFAULT_WARP_GRID)
        arrays = {name: getattr(warp, name) for name in ("start", "positions", "flow", "certainty")}
        outputs.append(("warp", arrays, partial(draw_warped, warp, views)))
    for (kind, arrays, draw), ending in product(outputs, formats):
        path = arguments.out / f"{stem}_{kind}.{ending}"
        if ending == "png":
            write_image(path, draw())
        else:
            write_npz(path, **arrays, images=[str(a), str(b)], size_a=views[0].size, size_b=views[1].size)
        say(f"wrote {path}")


def print_points(points: Float[Tensor, "N 2"] | None, found: Matches, *, sampled: bool) -> None:
    """Print the match of each point, if only a few were given."""
    if points is None or len(points) > MAX_PRINTED:
        return
    rows = {index: row for row, index in enumerate(found.index.tolist())}
    for index, (x, y) in enumerate(points.tolist()):
        answer = "not found, or not in the sample" if sampled else "not found"
        if index in rows:
            to_x, to_y = found.points_b[rows[index]].tolist()
            answer = f"({to_x:.2f}, {to_y:.2f}), confidence {found.confidence[rows[index]]:.2f}"
        say(f"({x:g}, {y:g}): {answer}")


def verify_matches(found: Matches, options: tuple) -> tuple[Geometry | None, dict[str, Any]]:
    """The two-view geometry, None if there is none, and its arrays for the .npz."""
    try:
        geometry = verify(found.points_a, found.points_b, *options)
    except NoGeometryError as reason:
        say(f"no {options[0]} geometry: {reason}")
        return None, {"inliers": np.zeros(len(found), bool)}
    say(f"{geometry.num_inliers} inliers ({describe_geometry(geometry)})")
    return geometry, vars(geometry)


def describe_geometry(geometry: Geometry) -> str:
    noun = "homography" if geometry.kind == "homography" else f"{geometry.kind} matrix"
    return f"{noun}, {geometry.solver}, {geometry.threshold_px:g} px"


def draw_found(found: Matches, views: tuple[View, View], geometry: Geometry | None) -> Tensor:
    height = readable_height(*(view.image for view in views))
    image_a, points_a = readable(views[0].image, found.points_a, height)
    image_b, points_b = readable(views[1].image, found.points_b, height)
    if geometry is None:
        return draw_matches(image_a, image_b, points_a, points_b, found.confidence)
    return draw_verified(
        image_a, image_b, points_a, points_b, geometry.inliers, geometry=describe_geometry(geometry)
    )


def draw_warped(warp: Warp, views: tuple[View, View]) -> Tensor:
    height = readable_height(*(view.image for view in views))
    image_a, _ = readable(views[0].image, warp.start[0], height)
    dense = warp.resized(image_a.shape[-2], image_a.shape[-1])
    image_b, xy = readable(views[1].image, dense.positions.reshape(-1, 2), height)
    return draw_warp(image_a, image_b, xy.reshape(dense.positions.shape), dense.certainty)


# Lists of pairs of images: one pair a line.


@dataclass(frozen=True)
class PairLine:
    """One line of a list."""

    number: int
    names: list[str]
    folder: Path

    def paths(self) -> list[Path]:
        """The two images. Raises ValueError if the line names more or fewer."""
        if len(self.names) != 2:
            raise ValueError(f"expected two images, A B, got {len(self.names)}: {' '.join(self.names)}")
        return [self.folder / name for name in self.names]


def read_pairs(path: Path) -> list[PairLine]:
    """The lines "A B" of a list; file names are relative to the list's folder.

    Names with spaces are quoted or separated by a tab, # starts a comment, and paths may use backslashes.
    Raises OSError or ValueError if the list cannot be read or is empty.
    """
    with open_text(path, "text file of pairs (A B)") as file:
        lines = [list(words_of(line, path.parent)) for line in file]
    if not any(lines):
        raise ValueError(f"{path}: holds no pairs, expected lines of two images: A B")
    return [PairLine(number, names, path.parent) for number, names in enumerate(lines, start=1) if names]


def words_of(line: str, folder: Path) -> Iterator[str]:
    """The file names in a line. A backslash separates folders, unless a file of that name exists."""
    line = line[: next((word.start() for word in NAME.finditer(line) if word[0].startswith("#")), None)]
    written = NAME.findall(line)
    for delimiter in "\t;,":
        cells = [cell.strip() for cell in line.split(delimiter) if cell.strip()]
        # A comma may belong to a name, too.
        if len(cells) == 2 and (delimiter == "\t" or len(written) != 2 or written[0].endswith(delimiter)):
            written = cells
            break
    for word in written:
        name = QUOTED.sub(lambda quoted: "".join(filter(None, quoted.groups())), word)
        yield name if "\\" not in name or (folder / name).exists() else name.replace("\\", "/")


def stems(lines: Sequence[PairLine]) -> list[str]:
    """Unique output names for the pairs, from the names of both images."""
    taken: dict[str, None] = {}
    for line in lines:
        name = "_".join(Path(word).stem for word in line.names)
        candidates = (name if count == 1 else f"{name}_{count}" for count in range(1, len(lines) + 1))
        taken[next(candidate for candidate in candidates if candidate not in taken)] = None
    return list(taken)


def write_panorama(matcher: PairMatcher, paths: Sequence[Path], folder: Path) -> None:
    """Match each picture with the next, and write all of them as one.

    Raises ValueError naming two neighbours that do not overlap.
    """
    steps = [overlap_homography(matcher, *pair).numpy() for pair in pairwise(paths)]
    pictures = [to_array(matcher.encoder.open(path).image) for path in paths]
    written = folder / f"{paths[0].stem}_{paths[-1].stem}_panorama.png"
    write_image(written, to_image(stitch(pictures, steps)))
    say(f"wrote {written}")


def overlap_homography(matcher: PairMatcher, one: Path, other: Path) -> Float64[Tensor, "3 3"]:
    """The homography between two pictures."""
    found = matcher.match(one, other, corners=STITCH_CORNERS, mutual=True)
    try:
        geometry = verify(found.points_a, found.points_b, "homography")
        # Brown and Lowe 2007, Automatic panoramic image stitching using invariant features, eq. 13.
        overlap = geometry.num_inliers > 8 + 0.3 * len(found)
    except NoGeometryError:
        overlap = False
    if not overlap:
        raise ValueError(f"{one} and {other} do not overlap, or the camera moved instead of turning")
    say(f"{one} and {other} overlap: {geometry.num_inliers} of {len(found)} matches agree")
    return geometry.matrix
