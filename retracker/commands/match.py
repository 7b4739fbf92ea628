"""``retracker match``: find the points of one image in another, or of many pairs that a list names."""

import argparse
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, fields
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
from jaxtyping import Float, Float64
from torch import Tensor

from retracker.commands.arguments import MATCH_FORMATS, parse_match
from retracker.commands.shell import (
    check_folder,
    check_image_size,
    check_positive,
    complain,
    exit_code,
    load_model,
    naming_memory_errors,
    parse_formats,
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
    Camera,
    Geometry,
    NoGeometryError,
    check_question,
    verify,
)
from retracker.media.files import replacing
from retracker.media.image import write_image
from retracker.media.text_tables import open_text
from retracker.visualize.drawing import to_array, to_image
from retracker.visualize.matches import draw_matches, draw_verified, draw_warp, readable, readable_height

PROGRAM = "retracker match"
# Blanks belong to a name in quotes or behind a backslash, as in a shell; an apostrophe is no quote.
NAME = re.compile(r"""(?:"[^"]*"|(?<![^\s/\\])'[^']*'(?=\s|$)|\\ |\S)+""")
QUOTED = re.compile(r"""\"([^"]*)"|(?<![^\s/\\])'([^']*)'$|\\( )""")
MOST_TOLD = 20  # points; more are looked up in the file
STITCH_CORNERS = 1024


def main(argv: list[str] | None = None) -> int:
    """Parse the arguments and match; returns the exit code."""
    arguments = parse_match(argv)
    return exit_code(PROGRAM, lambda: run(arguments))


def run(arguments: argparse.Namespace) -> int:
    """Match as the arguments say and write what they ask for; returns the exit code.

    Raises ValueError for a user's mistake. Of a list, broken pairs are named and the others are matched.
    """
    check_arguments(arguments)
    task = PairTask(
        arguments=arguments,
        formats=parse_formats(arguments.save, MATCH_FORMATS),
        points=chosen_points(arguments),
        cameras=chosen_cameras(arguments),
    )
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
    if lines is None:
        paths = (arguments.image_a, arguments.image_b)
        task.run(matcher, paths, arguments.out / f"{paths[0].stem}_{paths[1].stem}")
        return 0
    num_broken = 0
    for line, stem in zip(lines, stems(lines), strict=True):
        try:
            with naming_memory_errors():
                task.run(matcher, line.paths(), arguments.out / stem)
        except (ValueError, OSError, RunFailed) as error:
            complain(f"{PROGRAM}: {arguments.pairs}, line {line.number}", error)
            num_broken += 1
    say(f"{len(lines) - num_broken} of {len(lines)} pairs matched")
    return MISTAKE if num_broken else 0


def check_arguments(arguments: argparse.Namespace) -> None:
    """Raise ValueError for options that make no sense, alone or together."""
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


def chosen_cameras(arguments: argparse.Namespace) -> tuple[Camera, Camera] | None:
    """Both cameras, the second as the first if it is not given. Raises ValueError if any do not fit."""
    cameras = []
    for option, text in (("--camera-a", arguments.camera_a), ("--camera-b", arguments.camera_b)):
        try:
            numbers = [] if text is None else [float(cell) for cell in text.split(",")]
        except ValueError:
            numbers = []
        if text is not None and len(numbers) != 4:
            raise ValueError(f"{option}: expected four numbers fx,fy,cx,cy, got {text!r}")
        cameras.append(tuple(numbers))
    if any(cameras) and arguments.geometry != "essential":
        raise ValueError("--camera-a and --camera-b: expected only with --geometry essential")
    if arguments.geometry is None:
        return None
    if arguments.geometry == "essential" and not cameras[0]:
        raise ValueError("--geometry essential: expected --camera-a fx,fy,cx,cy (else ask for fundamental)")
    both = (cameras[0], cameras[1] or cameras[0]) if cameras[0] else None
    check_question(arguments.geometry, arguments.solver or SOLVERS[0], threshold_of(arguments), both)
    return both


def threshold_of(arguments: argparse.Namespace) -> float:
    return THRESHOLD_PX if arguments.threshold is None else arguments.threshold


@dataclass(frozen=True, kw_only=True)
class PairTask:
    """What is done with each pair."""

    arguments: argparse.Namespace
    formats: tuple[str, ...]
    points: Float[Tensor, "N 2"] | None
    cameras: tuple[Camera, Camera] | None

    def run(self, matcher: PairMatcher, paths: tuple[Path, Path], stem: Path) -> None:
        """Match, report and write ``<stem>_matches`` and ``<stem>_warp``. Raises OSError and ValueError."""
        asked, views = self.arguments, (matcher.encoder.open(paths[0]), matcher.encoder.open(paths[1]))
        found = matcher.match(
            *paths,
            points=self.points,
            grid=asked.grid or DEFAULT_GRID,
            corners=asked.corners,
            mutual=asked.mutual,
            subpixel=not asked.no_subpixel,
            num=asked.num,
            seed=asked.seed,
        )
        say(f"{len(found)} matches of {paths[0]} in {paths[1]}")
        self.report_points(found)
        for path, view in zip(paths, views, strict=True):
            if (view.image.flatten(1).amax(1) - view.image.flatten(1).amin(1)).max() <= FLAT_LEVELS:
                say(f"{path} is of one colour: there is nothing in it to match")
        geometry = None if asked.geometry is None else self.verify(found, views)
        arrays = match_arrays(found, geometry, verified=asked.geometry is not None)
        results = {"matches": (arrays, lambda: draw_found(found, views, geometry))}
        if asked.warp:
            warp = warp_pair(matcher, *paths, asked.warp_grid or DEFAULT_WARP_GRID)
            parts = {
                name: getattr(warp, name).numpy() for name in ("start", "positions", "flow", "certainty")
            }
            results["warp"] = (parts, lambda: draw_warped(warp, views))
        about: dict[str, Any] = {"images": np.array([str(path) for path in paths])}
        about |= {"size_a": np.array(views[0].size), "size_b": np.array(views[1].size)}
        for (kind, (arrays, draw)), ending in [(r, f) for r in results.items() for f in self.formats]:
            written = stem.with_name(f"{stem.name}_{kind}.{ending}")
            if ending == "png":
                write_image(written, draw())
            else:
                with replacing(written) as partial:
                    np.savez_compressed(partial, **arrays, **about)
            say(f"wrote {written}")

    def report_points(self, found: Matches) -> None:
        """Say where each of a few points is, if they were given one by one."""
        if self.points is None or len(self.points) > MOST_TOLD:
            return
        absent = "not found" if self.arguments.num is None else "not found, or not in the sample"
        rows = {index: row for row, index in enumerate(found.index.tolist())}
        for index, (x, y) in enumerate(self.points.tolist()):
            answer = absent
            if index in rows:
                (to_x, to_y), sure = found.points_b[rows[index]].tolist(), found.confidence[rows[index]]
                answer = f"({to_x:.2f}, {to_y:.2f}), confidence {sure:.2f}"
            say(f"({x:g}, {y:g}): {answer}")

    def verify(self, found: Matches, views: tuple[View, View]) -> Geometry | None:
        """The geometry that most matches agree on; None, and a sentence, where there is none."""
        asked = self.arguments
        if self.cameras is not None and asked.camera_b is None and views[0].size != views[1].size:
            raise ValueError("--camera-b: expected one, since the images are not of one size")
        solver, threshold = asked.solver or SOLVERS[0], threshold_of(asked)
        try:
            geometry = verify(found.points_a, found.points_b, asked.geometry, solver, threshold, self.cameras)
        except NoGeometryError as reason:
            say(f"no {asked.geometry} geometry: {reason}")
            return None
        say(f"{geometry.num_inliers} inliers ({describe_geometry(geometry)})")
        return geometry


def describe_geometry(geometry: Geometry) -> str:
    noun = "homography" if geometry.kind == "homography" else f"{geometry.kind} matrix"
    return f"{noun}, {geometry.solver}, {geometry.threshold_px:g} px"


def match_arrays(found: Matches, geometry: Geometry | None, *, verified: bool) -> dict[str, Any]:
    """points_a and points_b (M,2) px, confidence (M), index (M) of the given points.

    If they were verified also inliers (M) and, if a geometry was found, its fields.
    """
    arrays = {field.name: getattr(found, field.name).numpy() for field in fields(found)}
    if verified:
        arrays["inliers"] = np.zeros(len(found), dtype=bool)
    if geometry is not None:
        known = {field.name: getattr(geometry, field.name) for field in fields(geometry)}
        arrays |= {name: np.asarray(value) for name, value in known.items() if value is not None}
    return arrays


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


@dataclass(frozen=True, kw_only=True)
class PairLine:
    """One line of a list: two images, or what is wrong with it."""

    number: int
    words: tuple[str, ...]
    folder: Path

    def paths(self) -> tuple[Path, Path]:
        """The two images. Raises ValueError if the line names not two."""
        if len(self.words) != 2:
            raise ValueError(f"expected two images, A B, got {len(self.words)}: {' '.join(self.words)}")
        return self.folder / self.words[0], self.folder / self.words[1]


def read_pairs(path: Path) -> list[PairLine]:
    """The lines of a list, each "A B": files, relative to the list's own folder; quoted if they hold blanks,
    or parted by a tab.

    A # before a word makes a remark of all that follows; folders may be parted by backslashes, as on Windows.
    Raises OSError or ValueError if the list itself cannot be read or is empty.
    """
    with open_text(path, "text file of pairs (A B)") as file:
        found = [
            PairLine(number=number, words=tuple(words_of(line, path.parent)), folder=path.parent)
            for number, line in enumerate(file, start=1)
        ]
    found = [line for line in found if line.words]
    if not found:
        raise ValueError(f"{path}: holds no pairs, expected lines of two images: A B")
    return found


def words_of(line: str, folder: Path) -> Iterator[str]:
    """The names in a line. A backslash is one in a name only if there is such a file."""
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


def stems(lines: list[PairLine]) -> list[str]:
    """Names for the results of each line: those of both images, numbered where they repeat."""
    taken: dict[str, None] = {}
    for line in lines:
        name = "_".join(Path(word).stem for word in line.words)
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
        sure = geometry.num_inliers > 8 + 0.3 * len(found)
    except NoGeometryError:
        sure = False
    if not sure:
        raise ValueError(f"{one} and {other} do not overlap, or the camera moved instead of turning")
    say(f"{one} and {other} overlap: {geometry.num_inliers} of {len(found)} matches agree")
    return geometry.matrix
