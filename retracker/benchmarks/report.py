"""Results as tables on the terminal and in markdown, beside published numbers."""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache
from pathlib import Path
from typing import Any

import yaml
from rich import box
from rich.console import Console
from rich.table import Table
from rich.text import Text

from retracker.benchmarks.causes import num_positions, percentages, pooled, worst_videos
from retracker.benchmarks.protocol import Benchmark, Column, Scores
from retracker.benchmarks.runner import ALL, MethodResult
from retracker.stages.config import flatten
from retracker.visualize.curves import Panel, write_curves

PUBLISHED = Path(__file__).with_name("published.yaml")
UNLISTED = {"none": "none are listed for this benchmark"}  # for one that the file does not have
MAX_PUBLISHED = 10  # comparable published rows on the terminal; a file has all
BEST_ONLINE = 4  # in the overview: published methods that answer each frame at once, as ReTracker does
NAME_WIDTH = 32  # columns of the terminal; with fewer left for names, headings are wrapped
MIN_NAME_WIDTH = 20  # and with fewer than these, the last metrics are left to the file
BREAKS = r"(?<=\w)(?=@)|(?<=\w)_| "  # as in AUC@20, delta_avg and <1 px
STYLES = {"heading": "italic", "baseline": "", "evaluated": "bold", "published": "dim"}  # of rows
EMPHASIS = {"heading": "*", "evaluated": "**"}  # the same in markdown
DEPENDENT = "†"  # after a name: see the footnote
SUBSET = ": not comparable (subset)"  # after a name, because a row is often copied without its title
GAP = ": not comparable (gap)"
RULE = "its answer for a point depends on other points: not a valid entry by the benchmark's rules"
UNITS = {"tracker": ("video", "frames/s"), "matcher": ("pair", "pairs/s")}  # of items and of speed
THRESHOLDS = ("visible_threshold", "match_threshold")  # settings that are shown if they are given
Results = Sequence[MethodResult]  # baselines, then the method that is evaluated


@dataclass(frozen=True)
class Row:
    """One line of a table: a heading, a method that was run here, or published numbers."""

    kind: str  # a key of STYLES
    name: str
    values: Scores = field(default_factory=dict)  # as shown: fractions in percent
    speed: str = ""
    origin: str = ""  # "here", or citations such as "[1, 2]"
    entry: Mapping[str, Any] = field(default_factory=dict)  # of published.yaml
    comparable: bool = True  # obtained under this run's protocol

    def cells(self, columns: Sequence[Column]) -> list[str]:
        """Its value in each column."""

        def text(column: Column) -> str:
            value = self.values.get(column.metric, math.nan)
            return "–" if math.isnan(value) else f"{value:.1f}" if column.percent else _three_digits(value)

        return ["" if self.kind == "heading" else text(column) for column in columns]


def table_of(benchmark: Benchmark, results: Results, width: int = 120) -> Table:
    """A run's table for a terminal so many columns wide."""
    rows, notes = _contents(benchmark, results, limit=MAX_PUBLISHED)
    columns = _shown_columns(benchmark, results)
    names = [column.heading for column in columns]
    wrapped = [re.sub(BREAKS, "\n", name) for name in names]
    layouts = [(names, NAME_WIDTH), *((wrapped[:n], MIN_NAME_WIDTH) for n in range(len(names), 0, -1))]
    for headings, name_width in layouts:
        count = len(headings)
        missing = [f"no room here for {', '.join(names[count:])}: see table.md"] if names[count:] else []
        table = _terminal_table(_title(benchmark, results), _protocol(benchmark), [*notes, *missing])
        table.add_column("", min_width=name_width)
        for heading in (*headings, UNITS[benchmark.kind][1], "from"):
            table.add_column(Text(heading), justify="right", no_wrap=True)
        for row in rows:
            if row.kind == "heading":
                table.add_section()
            cells = (row.name, *row.cells(columns[:count]), row.speed, row.origin)
            table.add_row(*map(Text, cells), style=STYLES[row.kind])
        if Console(width=10_000).measure(table).minimum <= width:  # so wide that it squeezes no column
            break
    return table


def markdown_of(benchmark: Benchmark, results: Results) -> str:
    """A run's table for a file: with all published rows, and without speed, which differs from run to run."""
    rows, notes = _contents(benchmark, results, limit=None)
    columns = _shown_columns(benchmark, results)
    headings = ["", *(column.heading for column in columns), "from"]
    rule = ["---", *["---:"] * (len(headings) - 1)]
    body = [[_emphasised(row), *row.cells(columns), row.origin] for row in rows]
    return _document(_title(benchmark, results), _protocol(benchmark), [headings, rule, *body], notes)


def overview_of(runs: Sequence[tuple[Benchmark, Results]]) -> tuple[Table, str]:
    """The main numbers of many benchmarks in one table, for the terminal and as markdown."""
    rows, about = [], []  # about: the title and the columns of each row's benchmark
    for benchmark, results in runs:
        section = _measured(benchmark, results, ALL) + _best_published(benchmark)
        rows += section
        about += [(_title(benchmark, results), benchmark.headline)] * len(section)
    rows, references = _cited(rows)
    notes = [
        *dict.fromkeys(note for _, results in runs for note in _weights(results)),
        *(f"{benchmark.title}: {note}" for benchmark, results in runs for note in _notes(benchmark, results)),
        *_dependence_note(rows),
        f"published: the best of all and the best {BEST_ONLINE} online ones (where there is such a thing) "
        f"under the same protocol; every number that was found is in the benchmark's own table.md",
        *references,
    ]
    headings = ["benchmark", "metrics", "method", "values", "from"]
    table, lines = _terminal_table("all benchmarks", "", notes), [headings, ["---"] * len(headings)]
    for heading in headings:
        table.add_column(heading, no_wrap=heading in ("values", "from"))
    for row, (title, columns) in zip(rows, about, strict=True):
        first = title != lines[-1][0]  # of its benchmark
        if first:
            table.add_section()
        left = [title, " / ".join(column.heading for column in columns)]
        right = [" / ".join(row.cells(columns)), row.origin]
        table.add_row(*map(Text, [*(left if first else ["", ""]), row.name, *right]), style=STYLES[row.kind])
        lines.append([*left, _emphasised(row), *right])
    return table, _document("all benchmarks", "", lines, notes)


def causes_table_of(result: MethodResult) -> tuple[Table, str]:
    """What became of the visible positions of a diagnosed method, for the terminal and as markdown."""
    counts, worst = pooled(result.diagnoses.values())["positions"], worst_videos(result.diagnoses)
    title = f"{result.name}: what became of {num_positions(counts):,} positions that are labelled visible"
    headings = ["cause", "positions", "%", "worst video"]
    rows = [
        [cause.words, f"{counts[cause.key]:,}", "–" if math.isnan(x) else f"{x:.1f}", worst.get(cause, "")]
        for cause, x in percentages(counts).items()
    ]
    notes = ["each position counts alike, so longer videos weigh more than in the table above"]
    table = _terminal_table(title, "", notes)
    for heading in headings:
        table.add_column(heading, justify="right" if heading in ("positions", "%") else "left")
    for row in rows:
        table.add_row(*map(Text, row))
    return table, _document(title, "", [headings, ["---", "---:", "---:", "---"], *rows], notes)


def write_benchmark_curves(benchmark: Benchmark, results: Results, path: Path) -> Path:
    """The benchmark's curves with a line for each method, as a PNG."""
    panels = []
    for curve in benchmark.curves:
        metrics = [curve.metric.format(threshold) for threshold in curve.thresholds]
        lines = {result.name: [result.means[ALL].get(m, math.nan) for m in metrics] for result in results}
        panels.append(Panel(title=curve.title, thresholds=curve.thresholds, unit=curve.unit, lines=lines))
    return write_curves(path, _title(benchmark, results), panels)


@cache
def load_published() -> dict[str, Any]:
    """The content of published.yaml, which explains its keys."""
    loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)  # seven times as fast where it was built
    return yaml.load(PUBLISHED.read_text(encoding="utf-8"), Loader=loader)


def published_rows(benchmark: Benchmark) -> list[Row]:
    """The published numbers of a benchmark, the best first; names say why some are not comparable."""
    content, rows = load_published(), []
    listing = content["benchmarks"].get(benchmark.name, UNLISTED)
    for entry in listing.get("rows", ()):
        reasons = [entry["category"]] if "category" in entry else []
        reasons += ["without a gap"] if "gap" in benchmark.protocol else []
        for key, value in (listing.get("requires", {}) | entry.get("requires", {})).items():
            allowed = value if isinstance(value, list) else [value]
            if benchmark.protocol.get(key) not in allowed:
                reasons.append(f"{key} {' or '.join(map(str, allowed))}")
        online = {"frame": "online", "windows": "in windows"}.get(entry.get("online"))
        facts = ", ".join(str(fact) for fact in (entry.get("year"), online) if fact)
        name = entry["method"] + DEPENDENT * entry.get("depends", False) + (f" ({facts})" if facts else "")
        name += f": {', '.join(reasons)}" if reasons else ""
        listed = zip(entry.get("metrics", listing["metrics"]), entry["values"], strict=True)
        values = {metric: float(value) for metric, value in listed if value is not None}
        rows.append(Row("published", name, values, entry=entry, comparable=not reasons))
    main = benchmark.headline[0]
    sign = -1.0 if main.better == "higher" else 1.0
    return sorted(rows, key=lambda row: sign * row.values.get(main.metric, sign * math.inf))


def _shown_columns(benchmark: Benchmark, results: Results) -> list[Column]:
    """The benchmark's columns, without the optional ones that would be empty."""
    measured = {name for result in results for name, x in result.means[ALL].items() if not math.isnan(x)}
    return [column for column in benchmark.columns if column.metric in measured or not column.optional]


def _best_published(benchmark: Benchmark) -> list[Row]:
    """The best comparable row, and the best online ones; each method once."""
    methods: dict[str, Row] = {}
    for row in published_rows(benchmark):
        if row.comparable and benchmark.headline[0].metric in row.values:
            methods.setdefault(row.entry["method"], row)
    ranked = list(methods.values())
    online = [row for row in ranked if row.entry.get("online", "frame") == "frame"][:BEST_ONLINE]
    return [row for row in ranked if row is ranked[0] or row in online]


def _measured(benchmark: Benchmark, results: Results, group: str) -> list[Row]:
    """A row for each method; the name is marked if its points depend on one another, or it saw other data."""
    is_subset = benchmark.is_subset or len(results[0].scores) < len(benchmark)
    reason = GAP if "gap" in benchmark.protocol else SUBSET if is_subset else ""
    remark = reason if published_rows(benchmark) else ""
    percent, rows = {column.metric for column in benchmark.columns if column.percent}, []
    for result in results:
        kind = "evaluated" if result is results[-1] else "baseline"
        name = result.name + DEPENDENT * _is_dependent(result)
        values = {metric: 100 * x if metric in percent else x for metric, x in result.means[group].items()}
        speed = _three_digits(result.per_second) if result.per_second and group == ALL else ""
        rows.append(Row(kind, name + remark, values, speed, "here"))
    return rows


def _is_dependent(result: MethodResult) -> bool:
    """Whether the method says that its points interact and was given several, or has failed the check."""
    has_failed = result.independence is not None and not result.independence["passed"]
    return has_failed or result.settings.get("group_size", 1) != 1


def _item_rows(benchmark: Benchmark, results: Results) -> Iterator[Row]:
    """A section for each item, with a row for each method."""
    percent = {column.metric for column in benchmark.columns if column.percent}
    for item in results[0].scores:
        yield Row("heading", item)
        for result in results:
            values = {name: 100 * x if name in percent else x for name, x in result.scores[item].items()}
            yield Row("baseline", result.name, values, origin="here")


def _contents(benchmark: Benchmark, results: Results, limit: int | None) -> tuple[list[Row], list[str]]:
    """The rows and footnotes of a run's table.

    The ``limit`` best comparable published rows are shown, and half as many others; None: all. Items get
    rows of their own only if there are no more than ``limit``.
    """
    rows: list[Row] = []
    if benchmark.lists_items and 1 < len(results[0].scores) <= (limit or math.inf):
        rows += _item_rows(benchmark, results)
    has_sections = bool(rows) or len(results[0].means) > 1
    for group in results[0].means:
        if has_sections:
            count = sum(group in (ALL, name) for name in results[0].groups.values())
            rows.append(Row("heading", f"{group} ({_count(count, UNITS[benchmark.kind][0])})"))
        rows += _measured(benchmark, results, group)
    metrics = {column.metric for column in benchmark.columns}
    published = [row for row in published_rows(benchmark) if metrics & set(row.values)]
    comparable = [row for row in published if row.comparable][:limit]
    others = [row for row in published if not row.comparable][: limit and limit // 2]
    for heading, section in (("published", comparable), ("published, not comparable", others)):
        rows += [Row("heading", heading), *section] if section else []
    notes = [*_weights(results), *_notes(benchmark, results), *_dependence_note(rows)]
    if reason := load_published()["benchmarks"].get(benchmark.name, UNLISTED).get("none"):
        notes.append(f"published numbers: {reason}")
    if hidden := len(published) - len(comparable) - len(others):
        notes.append(f"{hidden} more published rows are in table.md")
    rows, references = _cited(rows)
    return rows, notes + references


def _cited(rows: Sequence[Row]) -> tuple[list[Row], list[str]]:
    """The rows with numbers for their sources, in the order of first citation, and the references."""
    numbers: dict[str, int] = {}
    cited = []
    for row in rows:
        own = [numbers.setdefault(source, len(numbers) + 1) for source in row.entry.get("source", ())]
        cited.append(replace(row, origin=str(own)) if own else row)
    sources = load_published()["sources"]
    return cited, ["[{}] {kind}: {where}".format(n, **sources[name]) for name, n in numbers.items()]


def _dependence_note(rows: Sequence[Row]) -> list[str]:
    note = f"{DEPENDENT} of a published method: {RULE} (from reading its code)"
    return [note] if any(row.entry.get("depends") for row in rows) else []


def _weights(results: Results) -> Iterator[str]:
    """Which weights the methods have."""
    for result in results:
        settings = result.settings
        if "sha256" in settings:
            parts = [settings["ckpt"], f"sha256 {settings['sha256'][:12]}", settings.get("precision")]
            parts += [f"{key} {settings[key]:g}" for key in THRESHOLDS if settings.get(key) is not None]
            parts += [f"{name}={value}" for name, value in flatten(settings.get("tracking"), "tracking.")]
            yield f"{result.name}: {', '.join(part for part in parts if part)}"


def _notes(benchmark: Benchmark, results: Results) -> Iterator[str]:
    """Which methods passed the independence check, and what could not be measured."""
    headings = {column.metric: column.heading for column in _shown_columns(benchmark, results)}
    gaps: dict[tuple[str, ...], dict[str, list[str]]] = {}  # by items without a value: metrics, methods
    for result in results:
        if "group_size" in result.settings:
            yield _group_note(benchmark, result)
        if check := result.independence:
            points, videos = _count(check["points_of_each"], "point"), _count(check["videos"], "video")
            px, name = check["largest_px_at_256"], result.name
            moved = "visible in one answer only" if px is None else f"largest difference {px:.2g} px"
            passed, failed = f"passed the independence check: {name}", f"{DEPENDENT} {name}: {RULE}"
            outcome = passed if check["passed"] else failed
            yield f"{outcome} ({points} of each of {videos} asked for alone: {moved})"
        for metric, items in result.undefined.items():
            if metric in headings:
                gaps.setdefault(tuple(items), {}).setdefault(headings[metric], []).append(result.name)
    for missing, metrics in gaps.items():
        methods = dict.fromkeys(name for names in metrics.values() for name in names)
        of = "" if len(methods) == len(results) else f" of {', '.join(methods)}"
        yield (
            f"{', '.join(metrics)}{of}: undefined on {len(missing)} of {len(results[0].scores)} "
            f"{UNITS[benchmark.kind][0]}s, which are left out of the mean "
            f"({', '.join(missing[:3])}{', ...' if len(missing) > 3 else ''})"
        )


def _group_note(benchmark: Benchmark, result: MethodResult) -> str:
    """How many interacting points were tracked together."""
    size, at_once = result.settings["group_size"], result.settings.get("points_at_once")
    group = (
        f"all points of a {UNITS[benchmark.kind][0]} form one group" if size == ALL else f"group size {size}"
    )
    group += "" if at_once is None else f", in passes of at most {_count(at_once, 'point')}"
    return f"{DEPENDENT * _is_dependent(result)} {result.name}: its points interact; {group}".lstrip()


def _title(benchmark: Benchmark, results: Results) -> str:
    """The benchmark and how many items were evaluated: "5 of 30 videos"."""
    evaluated = len(results[0].scores)
    part = f"{evaluated} of " if evaluated < len(benchmark) else ""
    return f"{benchmark.title}: {part}{_count(len(benchmark), UNITS[benchmark.kind][0])}"


def _protocol(benchmark: Benchmark) -> str:
    def text(value: object) -> str:
        if isinstance(value, bool) or value is None:
            return {True: "yes", False: "no", None: "none"}[value]
        return ", ".join(map(text, value)) if isinstance(value, list | tuple) else str(value)

    return "; ".join(f"{key}: {text(value)}" for key, value in benchmark.protocol.items())


def _three_digits(value: float) -> str:
    return f"{value:.2f}" if abs(value) < 10 else f"{value:.1f}" if abs(value) < 1000 else f"{value:.0f}"


def _count(count: int, noun: str) -> str:
    return f"{count} {noun}" if count == 1 else f"{count} {noun}s"


def _emphasised(row: Row) -> str:
    stars = EMPHASIS.get(row.kind, "")
    return stars + row.name + stars


def _terminal_table(title: str, protocol: str, notes: Sequence[str]) -> Table:
    return Table(
        title=Text.assemble((title, "bold"), (f"\n{protocol}" if protocol else "", "dim")),
        title_style="",
        title_justify="left",
        caption=Text("\n".join(notes)),
        caption_style="dim",
        caption_justify="left",
        box=box.SIMPLE_HEAD,
        padding=(0, 1, 0, 0),
    )


def _document(title: str, protocol: str, lines: Sequence[Sequence[str]], notes: Sequence[str]) -> str:
    """Markdown: a heading, a paragraph, a table of the cells in ``lines``, and a list."""
    table = ["| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |" for line in lines]
    parts = [f"## {title}", protocol, "\n".join(table), "\n".join(f"- {note}" for note in notes)]
    return "\n\n".join(part for part in parts if part) + "\n"
