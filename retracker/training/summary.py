"""Read the record and the curves of a run, and summarise them in ``summary.html`` and ``summary.md``."""

import csv
import json
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime, timedelta
from itertools import takewhile
from pathlib import Path
from statistics import median_high
from typing import NamedTuple

from jinja2 import Environment, FileSystemLoader, select_autoescape
from tensorboard.backend.event_processing.event_file_loader import LegacyEventFileLoader

from retracker.configuration import quoted
from retracker.earlier_keys import migrated_run
from retracker.targets import with_current_targets
from retracker.visualize.curves import Chart, chart_svg

OF_PART = re.compile(r"\w+-(train|val)/loss")  # such as verifier-train/loss; parts count steps of their own
RECORD, FORMAT = "run.json", 1  # the file that RunRecord writes, and its version
TRACKER = "tracker.safetensors"  # in a run's directory: its result
VERDICTS = "stages.json"  # written when the tracker is made: which stages it keeps, and why
NOT_FITTED = " The network is trained, but the fitting of the other parts has not ended."
LOWER_IS_BETTER = ("EPE", "loss", "skipped")
# Title, curves, and whether the axis starts at zero.
CHARTS = (
    ("Loss", ("train/loss", "val/loss"), False),
    ("Validation", ("val/AJ", "val/delta_avg", "val/OA"), True),
    (
        "TAP-Vid DAVIS, first frames",
        ("val/davis_AJ", "val/davis_network_AJ", "val/davis_PCK@1", "val/davis_PCK@3"),
        True,
    ),
    (
        "Your labelled videos",
        ("val/labelled_AJ", "val/labelled_network_AJ", "val/labelled_PCK@1", "val/labelled_PCK@3"),
        True,
    ),
    ("Points found, validation", ("val/PCK@1", "val/PCK@3", "val/PCK@5"), True),
    ("Points found, training", ("train/PCK@1", "train/PCK@3", "train/PCK@5"), True),
    ("Relative pose, validation", ("val/pose_AUC@5", "val/pose_AUC@10", "val/pose_AUC@20"), True),
    ("Descriptors, validation", ("val/AP", "val/AP_raw", "val/MMA@3", "val/MMA@3_raw"), True),
    ("End-point error, px", ("train/EPE", "val/EPE"), True),
    ("Terms of the loss", ("train/coarse", "train/position", "train/occlusion", "train/confidence"), False),
    ("Norms", ("norm/gradient",), True),
    ("Learning rate", ("lr", "lr_pretrained"), True),
    ("Clips a second, all ranks", ("speed/clips_per_second",), True),
    ("Share of a step spent waiting for data", ("speed/data_wait",), True),
    ("Seconds a step", ("time/step", "time/forward_backward", "time/data", "time/optimiser"), True),
    ("Memory, MiB", ("speed/memory_mb", "memory/process_mb", "memory/workers_mb"), True),
)
NAMES = {
    "speed/memory_mb": "peak",
    "memory/process_mb": "process",
    "memory/workers_mb": "workers",
    "speed/clips_per_second": "clips/s",
    "speed/data_wait": "data wait",
    "norm/gradient": "gradient",
    "lr_pretrained": "pretrained parts",
    "time/forward_backward": "compute",
}
KEY_SCORES = ("AJ", "pose_AUC@10", "MMA@3")
MAIN_PACKAGES = ("python", "torch", "cuda", "cudnn", "nccl", "pytorch-lightning", "numpy", "timm", "kornia")
Curve = list[tuple[int, float]]  # (steps taken, value)
Curves = Mapping[str, Curve]  # by the name of what was logged


def write_summary(directory: Path) -> Path:
    """Write ``summary.html`` and ``summary.md`` into a run's directory; returns the page's path.

    Raises ValueError if ``directory`` is not that of a run, OSError if it cannot be written to.
    """
    templates = Environment(
        loader=FileSystemLoader(Path(__file__).parent),
        autoescape=select_autoescape(),  # of html
        trim_blocks=True,
        lstrip_blocks=True,
    )
    context = template_variables(directory)
    for name in ("summary.md", "summary.html"):
        (directory / name).write_text(templates.get_template(name).render(context), "utf-8")
    return directory / "summary.html"


def template_variables(directory: Path) -> dict[str, object]:
    """The variables of both templates. Raises ValueError without a readable ``run.json``."""
    record = read_record(directory)
    if record is None:
        raise ValueError(f"{directory}: expected the directory of a run, with a readable {RECORD} in it")
    curves, versions = read_history(directory), record["packages"]
    files = sorted((directory / "checkpoints").glob("*.ckpt"))
    scores = list(score_rows(curves))
    return {
        "directory": directory,
        "record": record,
        "outcome": outcome(record) + (NOT_FITTED if lacks_tracker(record, directory) else ""),
        "figures": figures(record, curves),
        "best": {
            f"best validation {name}, step {step:,}": f"{best:.3f}"
            for name, _, best, step in scores
            if name in KEY_SCORES
        },
        "charts": list(draw_charts(curves, [start["first_step"] for start in record["starts"][1:]])),
        "latest": name_of_latest(record, curves),
        "scores": [(name, f"{last:.4g}", f"{best:.4g}", f"{step:,}") for name, last, best, step in scores],
        "stages": stage_table(directory),
        "checkpoints": [
            (
                path.relative_to(directory).as_posix(),
                f"{path.stat().st_size / 2**20:.1f} MiB",
                f"{datetime.fromtimestamp(path.stat().st_mtime):%Y-%m-%d %H:%M}",
            )
            for path in files
        ],
        "commands": next_commands(record, directory, files),
        "starts": [start_row(start) for start in record["starts"]],
        "machine": machine(record["starts"][-1]),
        "packages": ", ".join(f"{name} {versions[name]}" for name in MAIN_PACKAGES if name in versions),
    }


def outcome(record: Mapping) -> str:
    """One sentence on how the run ended."""
    starts, steps = record["starts"], record["refused_steps"]
    how = starts[-1]["exit"] or f"running, or killed: nothing was written since {starts[-1]['ended']}"
    times = "once" if len(starts) == 1 else f"{len(starts)} times"
    skipped = f"{len(steps)} steps skipped (not finite): {', '.join(map(str, steps[-8:]))}; see refused/"
    return f"{how}. Started {times}; {skipped if steps else 'no step was skipped'}."


def lacks_tracker(record: Mapping, directory: Path) -> bool:
    """Whether a run has taken its last step, and has yet to make a tracker of its network."""
    config = record["config"]
    is_cut_short = record["steps"] < record["planned_steps"] and not has_steps_left(record)
    is_trained = record["steps"] >= config["total_steps"] or is_cut_short
    is_due = config.get("finish") and trains_tracker(record) and is_trained
    return bool(is_due) and not (directory / TRACKER).exists()


def has_steps_left(record: Mapping) -> bool:
    """A run that a time limit has ended has none, however many were planned."""
    return record["steps"] < record["planned_steps"] and record["starts"][-1]["exit"] != "finished"


def trains_tracker(record: Mapping) -> bool:
    return "booster" not in str(record["config"]["model"].get("_target_"))


def figures(record: Mapping, curves: Curves) -> dict[str, str]:
    """The most important numbers, by their description."""
    shown = {
        "steps": f"{record['steps']:,} of {record['planned_steps']:,}",
        "clips seen": f"{record['total_clips']:,}",
    }
    parse = datetime.fromisoformat
    spent = [parse(s["ended"] or s["started"]) - parse(s["started"]) for s in record["starts"]]
    shown["time in training"] = str(timedelta(seconds=round(sum(spent, timedelta()).total_seconds())))
    for name, description, form, choose in (
        ("speed/clips_per_second", "clips a second, median", "{:.3g}", median_high),
        ("speed/data_wait", "waiting for data, median", "{:.1%}", median_high),
        ("time/step", "seconds a step, median", "{:.3g}", median_high),
        ("speed/memory_mb", "peak memory, MiB", "{:,.0f}", max),
    ):
        if name in curves:
            shown[description] = form.format(choose(value for _, value in curves[name]))
    return shown


def score_rows(curves: Curves) -> Iterator[tuple[str, float, float, int]]:
    """Name, final value, best value and its step, for each validation score."""
    for name, curve in curves.items():
        if name.startswith("val/") and not name.endswith("/skipped"):
            short = name.removeprefix("val/")
            choose = min if short.split("_")[-1] in LOWER_IS_BETTER else max
            best_step, best = choose(curve, key=lambda point: point[1])
            yield short, curve[-1][1], best, best_step


def name_of_latest(record: Mapping, curves: Curves) -> str:
    """The heading of the latest scores, which names their step unless they are of the last weights."""
    step = max((curve[-1][0] for name, curve in curves.items() if name.startswith("val/")), default=None)
    return "final" if step in (None, record["steps"]) else f"last, step {step:,}"


def stage_table(directory: Path) -> dict[str, object] | None:
    """What the tracker's stages were judged on, and a row for each; None until they are judged."""
    if not (directory / VERDICTS).exists():
        return None
    stored = json.loads((directory / VERDICTS).read_text("utf-8"))
    columns = ("stage", "AJ with, %", "AJ without, %", "gain in AJ", "gain in OA", "outcome", "why")
    rows = [
        (
            row["stage"],
            f"{row['jaccard_with']:.1f}",
            f"{row['jaccard_without']:.1f}",
            row["jaccard_gain"],
            row["accuracy_gain"],
            "kept" if row["is_kept"] else "left out",
            row["reason"],
        )
        for row in stored["stages"]
    ]
    return {"judged_on": stored["judged_on"], "columns": columns, "rows": rows}


def draw_charts(curves: Curves, restarts: Sequence[int]) -> Iterator[str]:
    """The SVG of each chart that has curves."""
    for title, names, from_zero in CHARTS:
        lines = {}
        for name in names:
            group, _, short = name.rpartition("/")
            legend = f"{short} ({group})" if short in ("loss", "EPE") else short
            if name in curves:
                lines[NAMES.get(name, legend)] = curves[name]
        if lines:
            yield chart_svg(Chart(title=title, lines=lines, from_zero=from_zero, marks=restarts))


def start_row(start: Mapping) -> tuple[str, ...]:
    """A start's time, steps, processes and device, revision, and exit."""
    return (
        start["started"][:19].replace("T", " "),
        f"{start['first_step']} to {start['last_step']}",
        f"{start['world_size']} x {start['device'].partition(':')[0]}, {start['precision']}",
        f"{(start['revision'] or 'no git')[:10]}{' + changes' if start['dirty'] else ''}",
        start["exit"] or "-",
    )


def machine(start: Mapping) -> str:
    """The hardware of a start in one line."""
    here, hosts = start["hardware"], start["hosts"]
    several = f"{len(hosts)} machines ({', '.join(hosts[:4])}): " if len(hosts) > 1 else ""
    memory = "" if here["memory_gb"] is None else f", {here['memory_gb']} GB"
    gpus = ", ".join(f"{gpu['name']} {gpu['memory_gb']} GB" for gpu in here["gpus"]) or "no GPU"
    driver = f", driver {here['driver']}" if here["driver"] else ""
    cpu = here["cpu"] or "a processor"
    return f"{several}{cpu}, {here['cores']} cores{memory}; {gpus}{driver}; {here['system']}"


def next_commands(record: Mapping, directory: Path, checkpoints: Sequence[Path]) -> list[tuple[str, str]]:
    """What to do next, and the command for it."""
    options = shlex.split(record["starts"][-1]["command"])[1:]
    given = [word for word in options if not word.startswith(("resume=", "paths.output_dir="))]
    commands = []
    if record["starts"][-1]["exit"] != "finished" or lacks_tracker(record, directory):
        again = shlex.join([*given, "resume=auto", f"paths.output_dir={quoted(directory)}"])
        commands.append(("Go on", f"python -m retracker.train {again}"))
    best = [path for path in checkpoints if path.name == "best.ckpt"] or checkpoints[-1:]
    if (directory / TRACKER).exists():
        best = [directory / TRACKER]
    for path in best if trains_tracker(record) else ():
        ckpt = shlex.quote(f"ckpt={quoted(path)}")
        commands.append(("Evaluate", f"python -m retracker.eval benchmark=synthetic_val {ckpt}"))
        commands.append(("Track", f"retracker track VIDEO --grid 20 --ckpt {shlex.quote(str(path))}"))
    return [*commands, ("Curves and pictures", f"tensorboard --logdir {shlex.quote(str(directory))}")]


def read_record(directory: Path) -> dict | None:
    """The content of ``run.json``; None if it is missing or not readable by this version."""
    try:
        record = json.loads((directory / RECORD).read_text("utf-8"))
    except OSError, ValueError:
        return None
    is_readable = isinstance(record, dict) and record.get("format") == FORMAT
    if not is_readable:
        return None
    current: dict = with_current_targets(record)
    return current | {"config": migrated_run(record["config"])} if "config" in record else current


def read_history(directory: Path) -> dict[str, Curve]:
    """Every logged scalar of the network by name, from TensorBoard's files or else the table of a logger.

    Where a restart repeats steps, its values replace the earlier ones.
    """
    found: dict[str, dict[int, float]] = {}
    for start in read_starts(directory):
        if not start or any(OF_PART.fullmatch(point.name) for point in start):
            continue
        points = counted_from_one(start) if any(point.name == "epoch" for point in start) else start
        first = min(point.step for point in points)  # it may have only the validation that was cut off
        found = {name: {s: x for s, x in curve.items() if s <= first} for name, curve in found.items()}
        for name, step, value in points:
            found.setdefault(name, {})[step] = value
    return {name: sorted(curve.items()) for name, curve in sorted(found.items()) if curve}


class Point(NamedTuple):
    """A logged scalar."""

    name: str
    step: int
    value: float


def counted_from_one(points: Sequence[Point]) -> list[Point]:
    """Convert what 0.8.0 or earlier has logged, with Lightning's curve ``epoch``, and its first step as 0.

    The validation of the starting weights came before all else, and is at step 0 already.
    """
    at_start = list(takewhile(lambda point: point.step == 0 and point.name.startswith("val/"), points))
    later = (point for point in points[len(at_start) :] if point.name != "epoch")
    return [*at_start, *(point._replace(step=point.step + 1) for point in later)]


def read_starts(directory: Path) -> Iterator[list[Point]]:
    """The scalars of each start, in the order of time."""
    # Names begin with the time in seconds and end in a counter, in which 9 comes before 10.
    files = directory.rglob("events.out.tfevents.*")
    events = sorted(files, key=lambda file: [part.zfill(12) for part in file.name.split(".")])
    for file in events:
        yield [
            Point(value.tag, event.step, value.simple_value)
            for event in LegacyEventFileLoader(str(file)).Load()
            for value in event.summary.value
            if value.HasField("simple_value")
        ]
    for file in [] if events else sorted(directory.rglob("metrics.csv")):
        yield from starts_in_table(file)


def starts_in_table(file: Path) -> Iterator[list[Point]]:
    """Another start begins where the steps go back, and where the rows of 0.8.0 or earlier end."""
    points: list[Point] = []
    had_epoch = False
    with file.open(newline="", encoding="utf-8") as lines:
        for row in csv.DictReader(lines):
            if not (step := row.pop("step")):  # the row was cut off
                continue
            has_epoch = bool(row.get("epoch"))
            if points and (int(step) < points[-1].step or has_epoch < had_epoch):
                yield points
                points = []
            points += [Point(name, int(step), float(value)) for name, value in row.items() if value]
            had_epoch = has_epoch
    yield points
