"""``retracker data``: list and download datasets, check their files, draw their labels, and prepare them."""

import argparse
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import takewhile
from math import ceil
from pathlib import Path
from typing import Any

import numpy as np
from hydra.errors import InstantiationException
from hydra.utils import instantiate
from omegaconf import DictConfig, OmegaConf
from omegaconf.errors import OmegaConfBaseException
from rich.console import Console
from rich.table import Table

from retracker.commands import prepare
from retracker.commands.arguments import did_you_mean, parse_data
from retracker.configuration import config_dir, config_files, upgraded
from retracker.data.cache_use import cache_uses
from retracker.data.download.catalogue import Entry, read_catalogue
from retracker.data.download.faults import AGAIN
from retracker.data.download.installing import install
from retracker.data.inspection import MASKS, DatasetPart, Inspection, excerpt, stratified_indices
from retracker.data.recordings import Pairs, Recordings
from retracker.host import FAILURE
from retracker.media.files import write_text
from retracker.media.image import check_image_name, write_image
from retracker.media.video_writer import DRAWN, write_video
from retracker.progress import progress_bar
from retracker.shell import INTERRUPTED, attempt, check_folder, check_positive, say
from retracker.types import VideoSample
from retracker.visualize.panels import contact_sheet, draw_clip, is_pair

SHEET_ROWS = 6  # clips on the contact sheet
FPS, PAIR_FPS = 10, 1  # of a sample video
MAX_POINTS = 256  # drawn on it
READABLE_PX = 480  # a small clip is enlarged to about this height
WIDTH, GAP = 100, 2  # characters of a table (more if a path would break), and between its columns
MAX_FAULTS, MAX_SIZES = 12, 3  # listed; the others are counted
SUSPECT = 0.6  # colour change along tracks, relative to chance, above which labels look wrong
TRAINING_KEYS = ("data_root", "cache.limit_gb", "cache.folder", "seed")  # which data sets refer to


def run(arguments: argparse.Namespace) -> int:
    """List, download, check, sample or prepare a dataset; returns the exit code."""
    if arguments.action == "download":
        return download(arguments)
    if arguments.action == "check":
        return check(arguments)
    if arguments.action == "sample":
        write_sample(arguments)
    elif arguments.action == "prepare":
        prepare.run(arguments)
    else:
        print_columns(list(known_data_sets().items()))
    return 0


def download(arguments: argparse.Namespace) -> int:
    """Fetch and check each named dataset, whatever becomes of the others; returns the worst exit code."""
    catalogue = read_catalogue()
    if not arguments.names:
        print_columns([(name, summary_of(entry)) for name, entry in catalogue.items()])
        return 0
    for name in arguments.names:
        if name not in catalogue:
            raise ValueError(f"{name}: expected one of {', '.join(catalogue)}{did_you_mean(name, catalogue)}")
    data_root = arguments.data_root or OmegaConf.load(config_dir() / "paths" / "default.yaml").data_root
    if "://" in data_root:
        raise ValueError(f"data_root: expected a folder to download into, got {data_root}")

    codes = []
    for name in arguments.names:
        folder = Path(data_root).expanduser() / catalogue[name].folder
        work = partial(download_entry, catalogue[name], folder, arguments)
        try:
            codes.append(attempt("retracker data download", work))
        except KeyboardInterrupt:
            say(f"stopped; {AGAIN}")
            return INTERRUPTED
    return max(codes)


def summary_of(entry: Entry) -> str:
    summary = f"{entry.title}. Size: {entry.size}. Licence: {entry.licence}."
    return summary if entry.files else f"{summary} Get it by hand."


def download_entry(entry: Entry, folder: Path, arguments: argparse.Namespace) -> int:
    """Returns the exit code of the dataset's check, or 1 if the user has to get it."""
    say(f"{entry.name}: {summary_of(entry)}")
    if entry.by_hand:
        say(f"  address: {entry.address}\n  folder: {folder}\n  {entry.by_hand}")
    if not entry.files:
        return FAILURE
    install(entry, folder, arguments.mirror, arguments.limit, say)
    say(f"{entry.name}: is in {folder}")
    if entry.dataset is None:  # only a benchmark reads it
        return 0
    overrides = [f"{key}={value}" for key, value in entry.settings.items()]
    words = [entry.dataset, str(folder.absolute()), *overrides, f"--out=check_{entry.name}.png"]
    return check(parse_data(["check", *words]))


def check(arguments: argparse.Namespace) -> int:
    """List all items of a data set, and read some or all; returns 1 if training could not use it."""
    check_positive("--max", arguments.max)
    check_positive("--frames", arguments.frames)
    out = arguments.out or Path(f"check_{arguments.dataset}.png")
    check_folder("--out", out.parent)
    check_image_name(out)
    if arguments.json is not None:
        check_folder("--json", arguments.json.parent)
    dataset = open_data_set(arguments.dataset, arguments.root, arguments.overrides, rereads=arguments.whole)

    inspection, rng = Inspection(dataset), np.random.default_rng(arguments.seed)
    num_stored = len(dataset) if isinstance(dataset, Recordings | Pairs) else 0  # other clips are generated
    with progress_bar("names", num_stored) as progress:
        for index in range(num_stored):
            inspection.count(index)
            progress()
    broken = {fault["index"] for fault in inspection.faults}
    limit = num_stored if arguments.all and num_stored else arguments.max
    indices = [index for index in stratified_indices(len(dataset), limit, rng) if index not in broken]
    with progress_bar("reading", len(indices)) as progress:
        for index in indices:
            inspection.read(index, arguments.frames, rng, whole=arguments.whole)
            progress()

    report = {"dataset": arguments.dataset, "root": arguments.root} | inspection.report()
    rows = list(report_rows(report))
    if parts := list(inspection.first_parts.values()):
        shown = stratified_indices(len(parts), SHEET_ROWS, np.random.default_rng(arguments.seed))
        clips = [captioned(dataset, parts[index]) for index in shown]
        write_image(out, contact_sheet(clips, f"{arguments.dataset}: {len(clips)} of {len(dataset)}"))
        rows.append(("sheet", str(out)))
    print_columns(rows)
    if arguments.json is not None:
        write_text(arguments.json, json.dumps(report, indent=2) + "\n")
    return 1 if inspection.faults or 0 < inspection.num_unlearnable == inspection.num_checked else 0


def captioned(dataset: Any, part: DatasetPart) -> VideoSample:
    """The clip of a part, named with its first frame."""
    clip, start = excerpt(dataset, part), part.frames[0] if part.frames else 0
    return replace(clip, name=f"{clip.name}, from frame {start}") if start else clip


def write_sample(arguments: argparse.Namespace) -> None:
    """Write one clip with its labels drawn."""
    check_positive("--frames", arguments.frames)
    index, start = arguments.index, arguments.start
    dataset = open_data_set(arguments.dataset, arguments.root, arguments.overrides)
    if not 0 <= index < len(dataset):
        raise ValueError(f"--index: expected 0 to {len(dataset) - 1}, got {index}")
    frames = None
    if isinstance(dataset, Recordings):
        total = dataset.num_frames(index)
        if not 0 <= start < total:
            raise ValueError(f"--start: recording {index} has the frames 0 to {total - 1}, got {start}")
        frames = range(start, min(start + arguments.frames, total))
    clip = excerpt(dataset, DatasetPart(index=index, frames=frames))
    out = arguments.out or Path(f"{arguments.dataset}_{index}{'.png' if is_pair(clip) else '.mp4'}")
    check_folder("--out", out.parent)
    if out.suffix.lower() == ".mp4":
        zoom = max(1, ceil(READABLE_PX / clip.video.shape[-2]))
        write_video(out, draw_clip(clip, MAX_POINTS, zoom), PAIR_FPS if is_pair(clip) else FPS, comment=DRAWN)
    else:
        write_image(out, contact_sheet([clip], f"{arguments.dataset}: number {index}"))
    share = clip.visible.float().mean().item()
    say(f"{clip.name}: {len(clip.video)} frames, {clip.visible.shape[1]} points, {share:.0%} visible")
    say(f"wrote {out}")


def report_rows(report: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """The report of a check as (heading, text) rows."""
    kind, labels = report["kind"], report["labels"]
    bad = len({fault["index"] for fault in report["faults"]})
    verdict = "nothing wrong was found"
    if bad:
        verdict = f"{count(bad, kind)} of those looked at cannot be read"
    elif unlearnable := report["items_unlearnable"]:
        verdict = f"{count(unlearnable, kind)} of those looked at had no point with labels in two frames"
    elif left_out := report["labels_without_video"]:
        verdict = f"no video was found for {count(len(left_out), 'file')} of labels"
    yield report["dataset"], verdict + (f" in {report['root']}" if report["root"] else "")
    scenes = "" if report["scenes"] is None else f" in {count(report['scenes'], 'scene')}"
    frames = "" if report["frames"] is None else f", {count(report['frames'], 'frame')}"
    yield "contents", f"{count(report['items'], kind)}{scenes}{frames}"
    for name, missing in (("missing", True), ("broken", False)):
        lines = [f"[{f['index']}] {f['reason']}" for f in report["faults"] if f["missing"] == missing]
        more = [f"... and {len(lines) - MAX_FAULTS} more"] if len(lines) > MAX_FAULTS else []
        yield name, "\n".join([*lines[:MAX_FAULTS], *more]) or "nothing"
    if unusable := report["unusable"]:
        yield "unusable", f"{len(unusable)}: [{unusable[0]['index']}] {unusable[0]['reason']}"
    if labels is not None:
        sizes = [f"{width} x {height}" for height, width in labels["frame_sizes"]]
        others = f" and {len(sizes) - MAX_SIZES} other sizes" if len(sizes) > MAX_SIZES else ""
        read = f"{count(report['items_read'], kind)}, {count(labels['frames'], 'frame')}"
        yield "read", f"{read} of {', '.join(sizes[:MAX_SIZES])}{others}"
        yield from label_rows(labels)
        clips, frames = report["clips_per_second"], report["frames_per_second"]
        yield "speed", f"{clips:.1f} clips/s, {frames:.0f} frames/s in one process"


def label_rows(labels: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    pairs = labels["frames"] == 2 * labels["clips"]
    per_clip = f"{median_and_range(labels['points_per_clip'])} a {'pair' if pairs else 'clip'}"
    yield "points", f"{count(labels['points'], 'track')}; {per_clip}"
    yield "labels", ", ".join(f"{name} {100 * labels[f'{name}_share']:.1f} %" for name in MASKS)
    if pairs:
        overlap = {key: 100 * share for key, share in labels["last_visible_share"].items()}
        yield "overlap", f"{median_and_range(overlap)} %"
    moved, relative = labels["motion_px"], labels["motion_per_width"]
    if moved["median"] is not None:
        usual = f"{moved['median']:.1f} px{'' if pairs else ' a frame'}"
        most = f"95 % below {moved['p95']:.1f} px ({100 * relative['p95']:.1f} %)"
        yield "motion", f"median {usual} ({100 * relative['median']:.1f} % of the width), {most}"
    if not pairs:
        yield "visible in", f"{median_and_p95(labels['seen_frames'])} frames of a clip"
        runs = labels["hidden_frames"]
        length = "" if runs["median"] is None else f", {median_and_p95(runs)} frames long"
        yield "occlusions", f"{labels['hidden_runs_per_point']:.2f} a track{length}"
    along, chance = labels["colour_change"], labels["chance_colour_change"]["median"]
    if chance is not None:
        yield "colour", f"changes along a track: {median_and_p95(along)} of 255; between points: {chance:.0f}"
        if along["median"] > SUSPECT * chance:
            yield "", "Do these labels belong to these frames? Look at the sheet."


def median_and_range(values: Mapping[str, Any]) -> str:
    least, median, most = (f"{values[key]:.0f}" for key in ("least", "median", "most"))
    return least if least == most else f"median {median} ({least} to {most})"


def median_and_p95(values: Mapping[str, Any]) -> str:
    return f"median {values['median']:.0f}, 95 % below {values['p95']:.0f}"


def count(number: int, noun: str) -> str:
    return f"{number:,} {noun}{'' if number == 1 else 's'}".replace(",", " ")


def print_columns(rows: Sequence[tuple[str, str]]) -> None:
    longest = max(len(word) for _, text in rows for word in text.split())
    width = max(WIDTH, max(len(name) for name, _ in rows) + GAP + longest + GAP)
    table = Table(box=None, show_header=False, padding=(0, GAP, 0, 0))
    table.add_column(style="bold", no_wrap=True)
    table.add_column(overflow="fold")
    for cells in rows:
        table.add_row(*cells)
    console = Console(width=width, highlight=False, markup=False)
    with console.capture() as page:
        console.print(table)
    say("\n".join(line.rstrip() for line in page.get().splitlines()))


def known_data_sets() -> dict[str, str]:
    """Name and first comment of each yaml."""
    found = {}
    for file in config_files("dataset").values():
        comment = takewhile(lambda line: line.startswith("#"), file.read_text("utf-8").splitlines())
        found[file.stem] = " ".join(line.lstrip("# ") for line in comment)
    return found


def open_data_set(name: str, root: str | None, overrides: Sequence[str], *, rereads: bool = False) -> Any:
    """The data set that configs/dataset/<name>.yaml describes, with ``key=value`` overrides.

    Without a ``root`` it is read from where training reads it. Unpacked labels are kept on disk only if the
    caller ``rereads`` them. Raises ValueError or OSError for a wrong name, key, value or root.
    """
    cfg = configure_data_set(name, root, overrides, rereads=rereads)
    try:
        dataset = instantiate(cfg.opened)
    except OmegaConfBaseException as error:
        raise ValueError(f"{name}: {error}") from error
    except InstantiationException as error:
        cause = error.__cause__
        if isinstance(cause, TypeError):  # a value of the wrong type, such as a string for a list
            cause = ValueError(f"{name}: {cause}")
        raise (cause if isinstance(cause, ValueError | OSError) else error) from None
    for use in cache_uses(cfg.opened):
        say(f"{name}: {use.describe()}")
    return dataset


def configure_data_set(name: str, root: str | None, overrides: Sequence[str], *, rereads: bool) -> DictConfig:
    """Compose the settings of a training, with those of the dataset as ``opened``."""
    if name not in known_data_sets():
        raise ValueError(f"{name}: no such dataset; known are {', '.join(known_data_sets())}")
    cfg: Any = OmegaConf.load(config_dir() / "train.yaml")
    cfg.paths = OmegaConf.load(config_dir() / "paths" / "default.yaml")
    cfg.opened = OmegaConf.load(config_files("dataset")[name])
    cfg = upgraded(cfg)
    for key in list(setting_keys(cfg.opened)):
        if key.endswith("inflated_gb") and not rereads:
            OmegaConf.update(cfg.opened, key, 0)
    for override in overrides:
        apply_override(name, cfg, override)
    if root is not None:  # the data set's own, or that of the one it takes its clips from
        keys = [key for key in setting_keys(cfg.opened) if key.rpartition(".")[-1] == "root"]
        if len(keys) != 1:
            raise ValueError(f"{name}: takes no folder, got {root}")
        OmegaConf.update(cfg.opened, keys[0], root)
    return cfg


def apply_override(name: str, cfg: DictConfig, override: str) -> None:
    """Change one value of the data set, in place, or one of TRAINING_KEYS."""
    key, _, text = override.partition("=")
    path = key if key in TRAINING_KEYS else f"opened.{key}"
    known = [own for own in setting_keys(cfg.opened) if not own.startswith("cache")] + [*TRAINING_KEYS]
    if key not in known:
        raise ValueError(f"{name}: has no key {key!r} to change, only {', '.join(known)}")
    # An empty value is "", as in Hydra; OmegaConf would make it null.
    value = OmegaConf.select(OmegaConf.from_dotlist([override]), key) if text else ""
    parent, _, last = path.rpartition(".")
    node: Any = OmegaConf.select(cfg, parent) if parent else cfg
    written = node._get_node(last)._value()  # an interpolation stays as it is written
    if isinstance(written, int | float) and not isinstance(value, int | float | None):
        raise ValueError(f"{name}: expected a value such as {key}={written}, got {override!r}")
    OmegaConf.update(cfg, path, value, merge=False)


def setting_keys(node: DictConfig, above: str = "") -> Iterator[str]:
    """The dotted names of all settings of a yaml, nested ones included."""
    for key in node:
        child = node._get_node(key)
        if isinstance(child, DictConfig) and not child._is_interpolation():
            yield from setting_keys(child, f"{above}{key!s}.")
        elif not str(key).startswith("_"):
            yield f"{above}{key!s}"
