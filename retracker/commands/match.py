"""``retracker match``: match two images or a list of pairs, or stitch a panorama."""

import re
from argparse import Namespace
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise, product
from pathlib import Path
from typing import NamedTuple

import numpy as np
from jaxtyping import Float
from torch import Tensor

from retracker import shell
from retracker.commands.arguments import MATCH_FORMATS, SOLVERS
from retracker.host import MISTAKE
from retracker.matching.matcher import DEFAULT_GRID, DEFAULT_WARP_GRID, Matches, PairMatcher
from retracker.matching.pair import FLAT_LEVELS
from retracker.matching.panorama import stitch
from retracker.matching.ransac import THRESHOLD_PX, Geometry, NoGeometryError, check_options, verify
from retracker.media.files import folded, write_npz
from retracker.media.image import write_image
from retracker.media.text_tables import open_text
from retracker.shell import say
from retracker.study.batch.tables import POSITION, parse_points, read_queries
from retracker.study.results.output_names import note_inputs, unused_stem
from retracker.tracking.checks import check_probability
from retracker.visualize.drawing import to_array, to_image

# Blanks belong to a name in quotes or behind a backslash, as in a shell; an apostrophe is no quote.
NAME = re.compile(r"""(?:"[^"]*"|(?<![^\s/\\])'[^']*'(?=\s|$)|\\ |\S)+""")
QUOTED = re.compile(r"""\"([^"]*)"|(?<![^\s/\\])'([^']*)'$|\\( )""")
MAX_PRINTED = 20  # points
STITCH_CORNERS = 1024


def run(args: Namespace) -> int:
    """Returns the exit code. In a list, a pair that fails does not stop the others."""
    _check_arguments(args)
    formats, geometry = shell.parse_formats(args.save, MATCH_FORMATS), geometry_options(args)
    points = None if args.points is None else parse_points(args.points, POSITION)
    points = points if args.queries is None else read_queries(args.queries, POSITION)
    shell.check_folder("--out", args.out)
    lines = [] if args.pairs is None else read_pairs(args.pairs)
    model = shell.load_model(args.ckpt, args.device)
    matcher = PairMatcher(model, **shell.pick(args, "image_size", "match_threshold", "rectify"))
    match = partial(match_pair, args, matcher, formats, points, geometry)

    def match_line(line: PairLine, stem: str) -> int:
        where = f"retracker match: {args.pairs}, line {line.number}"
        return shell.attempt(where, lambda: match(line.paths(), stem))

    if lines:
        num_matched = list(map(match_line, lines, stems(lines, args.out), strict=True)).count(0)
        say(f"{num_matched} of {len(lines)} pairs matched")
        return MISTAKE if num_matched < len(lines) else 0
    if args.stitch is None:
        images = [args.image_a, args.image_b]
        match(images, stem_of(images, args.out))
    else:
        images = [*filter(None, [args.image_a, args.image_b]), *args.stitch]
        write_panorama(matcher, images, args.out, assume_overlap=args.assume_overlap)
    return 0


def _check_arguments(args: Namespace) -> None:
    """Raise ValueError for invalid or conflicting options."""
    shell.check_numbers(args, "num", "grid", "corners", "warp_grid")
    check_probability("--match-threshold", args.match_threshold)
    points, essential = args.queries or args.points is not None, args.geometry == "essential"
    cameras = args.camera_a is not None or args.camera_b is not None
    fits_geometry = args.geometry or args.stitch is not None
    shell.refuse(
        (args.solver and not args.geometry, "--solver: needs --geometry"),
        (args.threshold is not None and not args.geometry, "--threshold: needs --geometry"),
        (args.assume_overlap and not fits_geometry, "--assume-overlap: needs --geometry or --stitch"),
        (args.warp_grid and not args.warp, "--warp-grid: needs --warp"),
        (args.pairs and args.stitch is not None, "--stitch: expected the images themselves, not --pairs"),
        (args.pairs and args.image_a, "--pairs: names the images itself, expected none beside it"),
        (args.pairs and points, "--pairs: matches grids or corners, expected neither --points nor --queries"),
        (cameras and not essential, "--camera-a and --camera-b: expected only with --geometry essential"),
    )


def geometry_options(args: Namespace) -> tuple | None:
    """The arguments of ``verify`` that follow the points; None without --geometry."""
    if args.geometry is None:
        return None
    if args.geometry == "essential" and args.camera_a is None:
        raise ValueError("--geometry essential: expected --camera-a fx,fy,cx,cy (else ask for fundamental)")
    cameras = []
    for option, text in (("--camera-a", args.camera_a), ("--camera-b", args.camera_b)):
        if text is not None:
            cameras.append(shell.parse_numbers(text))
            if len(cameras[-1]) != 4:
                raise ValueError(f"{option}: expected four numbers fx,fy,cx,cy, got {text!r}")
    threshold = THRESHOLD_PX if args.threshold is None else args.threshold
    both = (cameras[0], cameras[-1]) if cameras else None
    options = args.geometry, args.solver or SOLVERS[0], threshold, both
    check_options(*options)
    return options


def match_pair(
    args: Namespace,
    matcher: PairMatcher,
    formats: Sequence[str],
    points: Float[Tensor, "N 2"] | None,
    options: tuple | None,  # of the geometry
    paths: Sequence[Path],
    stem: str,
) -> None:
    """Match two images, print a summary, and write ``<stem>_matches`` and ``<stem>_warp``."""
    path_a, path_b = paths
    a, b = views = [matcher.encoder.open(path) for path in paths]
    if args.camera_a is not None and args.camera_b is None and a.size != b.size:
        raise ValueError("--camera-b: expected one, since the images differ in size")
    filters = shell.pick(args, "corners", "mutual", "num", "seed", "subpixel")
    found = matcher.match(path_a, path_b, points, args.grid or DEFAULT_GRID, **filters)
    say(f"{len(found)} matches of {path_a} in {path_b}")
    if points is not None and len(points) <= MAX_PRINTED:
        print_points(points, found, "not found, or not in the sample" if args.num else "not found")
    for path, view in zip(paths, views, strict=True):
        if (view.image.amax((1, 2)) - view.image.amin((1, 2))).max() <= FLAT_LEVELS:
            say(f"{path} is of one colour: there is nothing in it to match")

    check_overlap = None if args.assume_overlap else partial(matcher.check_overlap, path_a, path_b)
    geometry, arrays = (None, {}) if options is None else verified(found, options, check_overlap)
    outputs: list[tuple[str, dict, Callable]] = [
        ("matches", vars(found) | arrays, partial(found.draw, geometry=geometry))
    ]
    if args.warp:
        warp = matcher.warp(path_a, path_b, args.warp_grid or DEFAULT_WARP_GRID)
        arrays = shell.pick(warp, "start", "positions", "flow", "certainty")
        outputs.append(("warp", arrays, warp.draw))
    for (kind, arrays, draw), ending in product(outputs, formats):
        path = args.out / f"{stem}_{kind}.{ending}"
        if ending == "png":
            draw(a.image, b.image, path)
            note_inputs(path, paths)
        else:
            write_npz(path, **arrays, images=[str(path_a), str(path_b)], size_a=a.size, size_b=b.size)
        say(f"wrote {path}")


def print_points(points: Float[Tensor, "N 2"], found: Matches, missing: str) -> None:
    rows = zip(found.index.tolist(), found.points_b.tolist(), found.confidence.tolist(), strict=True)
    answers = {n: f"({x:.2f}, {y:.2f}), confidence {confidence:.2f}" for n, (x, y), confidence in rows}
    for n, (x, y) in enumerate(points.tolist()):
        say(f"({x:g}, {y:g}): {answers.get(n, missing)}")


def verified(
    found: Matches, options: tuple, check_overlap: Callable[[], None] | None = None
) -> tuple[Geometry | None, dict]:
    """The two-view geometry, if there is one, and its arrays for the .npz."""
    try:
        if check_overlap is not None:
            check_overlap()
        geometry = verify(found.points_a, found.points_b, *options)
    except NoGeometryError as reason:
        say(f"no {options[0]} geometry: {reason}")
        return None, {"inliers": np.zeros(len(found), bool)}
    say(f"{geometry.num_inliers} inliers ({geometry.description})")
    return geometry, vars(geometry)


def write_panorama(
    matcher: PairMatcher, paths: Sequence[Path], folder: Path, *, assume_overlap: bool = False
) -> None:
    """Match each picture with the next, and stitch them. Raises ValueError if two do not overlap."""
    steps = []
    for a, b in pairwise(paths):
        try:
            if not assume_overlap:
                matcher.check_overlap(a, b)
        except NoGeometryError as reason:
            raise ValueError(f"no panorama of {a} and {b}: {reason}") from reason
        found, geometry = matcher.match(a, b, corners=STITCH_CORNERS, mutual=True), None
        with suppress(NoGeometryError):
            geometry = verify(found.points_a, found.points_b, "homography")
        # Brown and Lowe 2007, Automatic panoramic image stitching using invariant features, eq. 13.
        if geometry is None or geometry.num_inliers <= 8 + 0.3 * len(found):
            raise ValueError(f"{a} and {b} do not overlap, or the camera moved instead of turning")
        say(f"{a} and {b} overlap: {geometry.num_inliers} of {len(found)} matches are inliers")
        steps.append(geometry.matrix.numpy())
    pictures = [to_array(matcher.encoder.open(path).image) for path in paths]
    stem = unused_stem(f"{paths[0].stem}_{paths[-1].stem}", folder, ["_panorama.png"], paths)
    out = folder / f"{stem}_panorama.png"
    write_image(out, to_image(stitch(pictures, steps)))
    note_inputs(out, paths)
    say(f"wrote {out}")


class PairLine(NamedTuple):
    """One line of a list of pairs."""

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
        lines = [list(file_names(line, path.parent)) for line in file]
    if not any(lines):
        raise ValueError(f"{path}: holds no pairs, expected lines of two images: A B")
    return [PairLine(number, names, path.parent) for number, names in enumerate(lines, start=1) if names]


def file_names(line: str, folder: Path) -> Iterator[str]:
    """The file names in a line. A backslash separates folders, unless a file of that name exists."""
    line = line[: next((word.start() for word in NAME.finditer(line) if word[0].startswith("#")), None)]
    words = NAME.findall(line)
    for delimiter in "\t;,":
        cells = [cell.strip() for cell in line.split(delimiter) if cell.strip()]
        # A comma may belong to a name, too.
        if len(cells) == 2 and (delimiter == "\t" or len(words) != 2 or words[0].endswith(delimiter)):
            words = cells
            break
    for word in words:
        name = QUOTED.sub(lambda quoted: "".join(filter(None, quoted.groups())), word)
        yield name if "\\" not in name or (folder / name).exists() else name.replace("\\", "/")


def stems(lines: Sequence[PairLine], out: Path = Path()) -> list[str]:
    """Unique output names for the pairs."""
    names: dict[str, str] = {}
    for line in lines:
        name = stem_of([line.folder / word for word in line.names], out, names)
        names[folded(name)] = name
    return list(names.values())


def stem_of(images: Sequence[Path], out: Path, taken: Collection[str] = ()) -> str:
    """An output name from the names of both images, which no other pair's matches have."""
    endings = [f"_matches.{ending}" for ending in MATCH_FORMATS]
    return unused_stem("_".join(image.stem for image in images), out, endings, images, taken)
