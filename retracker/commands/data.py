"""``retracker data``: list data sets, check their files, and draw their labels."""

import argparse
import json
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, replace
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

from retracker.commands.shell import check_folder, check_positive, progress_bar, say
from retracker.configuration import config_dir
from retracker.data.inspection import (
    DatasetPart,
    Inspection,
    Inventory,
    census_of,
    excerpt,
    inspect,
    kind_of,
    stratified_indices,
    summary_of,
)
from retracker.data.recordings import Recordings
from retracker.media.files import write_text
from retracker.media.image import check_image_name, write_image
from retracker.media.video import write_video
from retracker.visualize.panels import contact_sheet, draw_clip, is_pair

BROKEN = 1  # exit code of a data set with files that are missing or broken
ROWS = 6  # clips on the contact sheet
FPS, PAIR_FPS = 10, 1  # of the written clip
MAX_POINTS = 256  # drawn on it
READABLE_PX = 480  # a small clip is enlarged until it is about this high
WIDTH = 100  # columns, and as many more as it takes not to break a path in two
GAP = 2  # columns between those of a table
MAX_FAULTS = 12  # listed; the others are counted
MAX_SIZES = 3
SUSPECT = 0.6  # colour change along tracks, relative to chance, above which labels look wrong
TRAINING_KEYS = ("data_root", "cache.limit_gb", "cache.folder", "seed")  # which data sets refer to


def run(arguments: argparse.Namespace) -> int:
    """List, check or sample a data set; returns the exit code."""
    if arguments.action == "list":
        print_columns(list(known_data_sets().items()))
    elif arguments.action == "sample":
        write_sample(arguments)
    else:
        return check(arguments)
    return 0


def check(arguments: argparse.Namespace) -> int:
    """Look through a data set; returns 1 if anything of it is missing or broken."""
    for option in ("max", "frames"):
        check_positive(f"--{option}", getattr(arguments, option))
    out = arguments.out or Path(f"check_{arguments.dataset}.png")
    check_folder("--out", out.parent)
    check_image_name(out)
    if arguments.json is not None:
        check_folder("--json", arguments.json.parent)
    dataset = open_data_set(arguments.dataset, arguments.root, arguments.overrides)
    inventory, inspection = read_through(dataset, arguments)
    numbers = numbers_of(arguments, dataset, inventory, inspection)
    rows = list(report_rows(numbers))
    # Some of what was read, one part of each item.
    parts = list({part.index: part for part in reversed(inspection.sound)}.values())[::-1]
    if parts:
        clips = []
        for index in stratified_indices(len(parts), ROWS, np.random.default_rng(arguments.seed)):
            clip, frames = excerpt(dataset, parts[index]), parts[index].frames
            later = f", from frame {frames.start}" if frames and frames.start else ""
            clips.append(replace(clip, name=f"{clip.name}{later}"))
        write_image(out, contact_sheet(clips, f"{arguments.dataset}: {len(clips)} of {len(dataset)}"))
        rows.append(("sheet", str(out)))
    print_columns(rows)
    if arguments.json is not None:
        write_text(arguments.json, json.dumps(numbers, indent=2) + "\n")
    return BROKEN if numbers["faults"] else 0


def read_through(dataset: Any, arguments: argparse.Namespace) -> tuple[Inventory, Inspection]:
    """List all items of a data set, and read some or all of them."""
    rng = np.random.default_rng(arguments.seed)
    finite = kind_of(dataset) != "clip"
    with progress_bar("names", len(dataset) if finite else 0) as progress:
        inventory = census_of(dataset, progress)
    broken = {fault.index for fault in inventory.faults}
    most = len(dataset) if arguments.all and finite else arguments.max
    indices = [index for index in stratified_indices(len(dataset), most, rng) if index not in broken]
    with progress_bar("reading", len(indices)) as progress:
        return inventory, inspect(dataset, indices, arguments.frames, rng, progress, whole=arguments.whole)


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
        write_video(out, draw_clip(clip, MAX_POINTS, zoom), PAIR_FPS if is_pair(clip) else FPS)
    else:
        write_image(out, contact_sheet([clip], f"{arguments.dataset}: number {index}"))
    share = clip.visible.float().mean().item()
    say(f"{clip.name}: {len(clip.video)} frames, {clip.visible.shape[1]} points, {share:.0%} visible")
    say(f"wrote {out}")


# The report of a check.


def numbers_of(
    arguments: argparse.Namespace, dataset: Any, inventory: Inventory, inspection: Inspection
) -> dict[str, Any]:
    """The report as JSON; shares lie in [0, 1]."""
    seconds = max(inspection.seconds, 1e-9)
    return {
        "dataset": arguments.dataset,
        "root": arguments.root,
        "kind": kind_of(dataset),
        "items": inventory.items,
        "scenes": inventory.scenes,
        "frames": inventory.frames,
        "items_read": len({part.index for part in inspection.sound}),
        "unusable": [asdict(fault) for fault in inspection.unusable],
        "faults": [asdict(fault) for fault in (*inventory.faults, *inspection.faults)],
        "labels": summary_of(inspection.clips) if inspection.clips else None,
        "clips_per_second": len(inspection.clips) / seconds,
        "frames_per_second": sum(clip.num_frames for clip in inspection.clips) / seconds,
    }


def report_rows(numbers: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """The report as (heading, text) rows."""
    kind, labels = numbers["kind"], numbers["labels"]
    bad = {fault["index"] for fault in numbers["faults"]}
    verdict = (
        f"{count(len(bad), kind)} of those looked at cannot be read" if bad else "nothing wrong was found"
    )
    yield numbers["dataset"], verdict + (f" in {numbers['root']}" if numbers["root"] else "")
    scenes = "" if numbers["scenes"] is None else f" in {count(numbers['scenes'], 'scene')}"
    frames = "" if numbers["frames"] is None else f", {count(numbers['frames'], 'frame')}"
    yield "there", f"{count(numbers['items'], kind)}{scenes}{frames}"
    for name, missing in (("missing", True), ("broken", False)):
        faults = [fault for fault in numbers["faults"] if fault["missing"] == missing]
        lines = [f"[{fault['index']}] {fault['reason']}" for fault in faults]
        more = [f"... and {len(lines) - MAX_FAULTS} more"] if len(lines) > MAX_FAULTS else []
        yield name, "\n".join([*lines[:MAX_FAULTS], *more]) or "nothing"
    if numbers["unusable"]:
        first = numbers["unusable"][0]
        yield "unusable", f"{len(numbers['unusable'])}: [{first['index']}] {first['reason']}"
    if labels is not None:
        sizes = [f"{width} x {height}" for height, width in labels["frame_sizes"]]
        others = f" and {len(sizes) - MAX_SIZES} other sizes" if len(sizes) > MAX_SIZES else ""
        read = f"{count(numbers['items_read'], kind)}, {count(labels['frames'], 'frame')}"
        yield "read", f"{read} of {', '.join(sizes[:MAX_SIZES])}{others}"
        yield from label_rows(labels)
        clips, frames = numbers["clips_per_second"], numbers["frames_per_second"]
        yield "speed", f"{clips:.1f} clips/s, {frames:.0f} frames/s in one process"


def label_rows(labels: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    pairs = labels["frames"] == 2 * labels["clips"]
    per_clip = f"{median_and_range(labels['points_per_clip'])} a {'pair' if pairs else 'clip'}"
    yield "points", f"{count(labels['points'], 'track')}; {per_clip}"
    shares = (f"{name} {100 * labels[f'{name}_share']:.1f} %" for name in ("visible", "labelled", "located"))
    yield "labels", ", ".join(shares)
    if pairs:
        overlap = {key: 100 * share for key, share in labels["last_visible_share"].items()}
        yield "overlap", f"{median_and_range(overlap)} %"
    moved, relative = labels["motion_px"], labels["motion_per_width"]
    if moved["median"] is not None:
        usual = f"{moved['median']:.1f} px{'' if pairs else ' a frame'}"
        most = f"95 % below {moved['p95']:.1f} px ({100 * relative['p95']:.1f} %)"
        yield "motion", f"median {usual} ({100 * relative['median']:.1f} % of the width), {most}"
    if not pairs:
        yield "seen in", f"{median_and_p95(labels['seen_frames'])} frames of a clip"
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


# Data sets by name.


def known_data_sets() -> dict[str, str]:
    """Name and first comment of each yaml."""
    found = {}
    for file in sorted((config_dir() / "dataset").glob("*.yaml")):
        comment = takewhile(lambda line: line.startswith("#"), file.read_text().splitlines())
        found[file.stem] = " ".join(line.lstrip("# ") for line in comment)
    return found


def open_data_set(name: str, root: str | None, overrides: Sequence[str]) -> Any:
    """The data set that configs/dataset/<name>.yaml describes, with ``key=value`` overrides.

    It lies at ``root``; without one, where a training would look for it.
    Raises ValueError or OSError, in one sentence, for a name, a key, a value or a root that does not fit.
    """
    if name not in known_data_sets():
        raise ValueError(f"{name}: no such data set; known are {', '.join(known_data_sets())}")
    cfg: Any = OmegaConf.load(config_dir() / "train.yaml")
    cfg.paths = OmegaConf.load(config_dir() / "paths" / "default.yaml")
    cfg.opened = OmegaConf.load(config_dir() / "dataset" / f"{name}.yaml")
    for override in overrides:
        apply_override(name, cfg, override)
    # The data set's own root, or that of the one it takes its clips from.
    keys = [key for key in setting_keys(cfg.opened) if key.rpartition(".")[-1] == "root"]
    if root is not None and len(keys) != 1:
        raise ValueError(f"{name}: takes no folder, got {root}")
    if root is not None:
        OmegaConf.update(cfg.opened, keys[0], root)
    try:
        return instantiate(cfg.opened)
    except OmegaConfBaseException as error:
        raise ValueError(f"{name}: {error}") from error
    except InstantiationException as error:
        cause = error.__cause__
        if isinstance(cause, TypeError):  # a value of the wrong kind, such as a word for a list
            cause = ValueError(f"{name}: {cause}")
        raise (cause if isinstance(cause, ValueError | OSError) else error) from None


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
    """The dotted names of all settings of a yaml, those of its parts included."""
    for key in node:
        child = node._get_node(key)
        if isinstance(child, DictConfig) and not child._is_interpolation():
            yield from setting_keys(child, f"{above}{key!s}.")
        elif not str(key).startswith("_"):
            yield f"{above}{key!s}"
