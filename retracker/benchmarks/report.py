"""Results as tables on the terminal and in markdown, beside published numbers."""

import math
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import yaml
from rich import box
from rich.console import Console
from rich.table import Table
from rich.text import Text

from retracker.benchmarks.protocol import ALL, Benchmark, Column, Independence, MethodResult, Results
from retracker.visualize.curves import Panel
from retracker.visualize.curves import write_curves as write_png

PUBLISHED = Path(__file__).with_name("published.yaml")
MOST = 10  # comparable published rows on the terminal; a file has all
NAME_WIDTH = 32  # columns of the terminal; if less are left for names, headings are broken into lines
MIN_NAME_WIDTH = 20  # and if less than these, the last metrics are left to the file
BREAKS = r"(?<=\w)(?=@)|(?<=\w)_| "  # as in AUC@20, delta_avg and <1 px
STYLES = {"heading": "italic", "measured": "", "chosen": "bold", "published": "dim"}
EMPHASIS = {"heading": "*{}*", "measured": "{}", "chosen": "**{}**", "published": "{}"}
UNKNOWN = "–"
DEPENDENT = "†"  # behind a name: see the footnote
RULE = "its answer for a point depends on other points: not a valid entry by the benchmark's rules"
ITEMS = {"tracker": "videos", "matcher": "pairs"}
SPEEDS = {"tracker": "frames/s", "matcher": "pairs/s"}
THRESHOLDS = ("visible_threshold", "match_threshold")  # settings that are shown if they are given
BEST_ONLINE = 4  # of the published methods that answer each frame at once, as ReTracker does


@dataclass(frozen=True, kw_only=True)
class Published:
    """One method's published numbers on one benchmark."""

    method: str
    values: Mapping[str, float]  # by metric; percentages where the benchmark shows the metric in percent
    sources: Sequence[str]
    requires: Mapping[str, Any] = field(default_factory=dict)  # of a run's protocol, to be comparable
    category: str | None = None  # why no run is comparable at all
    year: int | None = None
    online: str | None = None  # "frame", "windows" or "offline"
    depends: bool = False  # the answer for a point depends on the other points

    def difference(self, protocol: Mapping[str, Any]) -> str | None:
        """Why the numbers are not comparable with a run under ``protocol``; None if they are."""
        reasons = [self.category] if self.category else []
        for key, value in self.requires.items():
            allowed = value if isinstance(value, list) else [value]
            if protocol.get(key) not in allowed:
                reasons.append(f"{key} {' or '.join(map(str, allowed))}")
        return ", ".join(reasons) or None

    @property
    def label(self) -> str:
        """The method with year, whether it is online, and the mark of dependent points."""
        online = {"frame": "online", "windows": "in windows"}.get(self.online or "")
        facts = ", ".join(str(fact) for fact in (self.year, online) if fact)
        return self.method + DEPENDENT * self.depends + (f" ({facts})" if facts else "")


@dataclass(frozen=True, kw_only=True)
class Listing:
    """What is published for one benchmark."""

    rows: Sequence[Published] = ()
    none: str | None = None  # why there is nothing


def load_published() -> dict[str, Listing]:
    """The numbers of published.yaml by benchmark; the file explains its keys."""
    loader = getattr(yaml, "CSafeLoader", yaml.SafeLoader)  # seven times as fast where it was built
    content = yaml.load(PUBLISHED.read_text(encoding="utf-8"), Loader=loader)
    sources = {name: f"{source['kind']}: {source['where']}" for name, source in content["sources"].items()}

    def published(row: dict[str, Any], shared: dict[str, Any]) -> Published:
        values = zip(row.get("metrics", shared["metrics"]), row["values"], strict=True)
        return Published(
            method=row["method"],
            values={metric: float(value) for metric, value in values if value is not None},
            sources=[sources[name] for name in row["source"]],
            requires={**shared.get("requires", {}), **row.get("requires", {})},
            **{key: row[key] for key in ("category", "year", "online", "depends") if key in row},
        )

    return {
        name: Listing(none=entry.get("none"), rows=[published(row, entry) for row in entry.get("rows", ())])
        for name, entry in content["benchmarks"].items()
    }


@dataclass(frozen=True)
class Row:
    """One line of a benchmark's table."""

    name: str
    kind: str  # a key of STYLES; a heading has a name only
    values: Sequence[str] = ()  # in the order of the columns
    speed: str = ""
    source: str = ""


def table_of(results: Results, published: Mapping[str, Listing], width: int = 120) -> Table:
    """A run's table for a terminal so many columns wide."""
    benchmark, endless = results.benchmark, Console(width=10_000)  # which squeezes no column
    rows, notes = _rows(results, published.get(benchmark.name), most=MOST)
    names = [column.heading for column in benchmark.columns]
    broken = [re.sub(BREAKS, "\n", name) for name in names]
    layouts = [(names, NAME_WIDTH), *((broken[:n], MIN_NAME_WIDTH) for n in range(len(names), 0, -1))]
    for headings, name_width in layouts:
        count = len(headings)
        missing = [f"no room here for {', '.join(names[count:])}: see table.md"] if names[count:] else []
        table = _terminal_table(_title(results), _protocol(benchmark), [*notes, *missing])
        table.add_column("", min_width=name_width)
        for heading in (*headings, SPEEDS[benchmark.kind], "from"):
            table.add_column(Text(heading), justify="right", no_wrap=True)
        for row, following in zip(rows, [*rows[1:], None], strict=True):
            last = following is None or following.kind == "heading"
            cells = (row.name, *(row.values or [""] * count)[:count], row.speed, row.source)
            table.add_row(*map(Text, cells), style=STYLES[row.kind], end_section=last)
        if endless.measure(table).minimum <= width:
            break
    return table


def markdown_of(results: Results, published: Mapping[str, Listing]) -> str:
    """A run's table for a file: with all published rows, and without speed, which differs from run to run."""
    rows, notes = _rows(results, published.get(results.benchmark.name))
    names = [column.heading for column in results.benchmark.columns]
    empty = [""] * len(names)
    body = [[EMPHASIS[row.kind].format(row.name), *(row.values or empty), row.source] for row in rows]
    table = _markdown_table(["", *names, "from"], "l" + "r" * (len(names) + 1), body)
    return _document(_title(results), _protocol(results.benchmark), table, notes)


def overview_of(runs: Sequence[Results], published: Mapping[str, Listing]) -> tuple[Table, str]:
    """The main numbers of many benchmarks in one table, for the terminal and as markdown."""
    cite, lines, shown = Citations(), [], []  # lines: cells, and a key of STYLES
    weights: dict[str, None] = {}
    notes: list[str] = []
    for results in runs:
        benchmark, columns = results.benchmark, results.benchmark.headline
        about = [_title(results), " / ".join(column.heading for column in columns)]
        for result in results.methods:
            kind = "chosen" if result is results.methods[-1] else "measured"
            values = " / ".join(_measured(column, result) for column in columns)
            lines.append(([*about, _name(result), values, "here"], kind))
        for entry in best_published(benchmark, published.get(benchmark.name, Listing()).rows):
            values = " / ".join(_published(column, entry) for column in columns)
            lines.append(([*about, entry.label, values, cite(entry)], "published"))
            shown.append(entry)
        weights |= dict.fromkeys(_weights(results))
        notes += [f"{benchmark.title}: {note}" for note in _notes(results)]
    choice = (
        f"published: the best of all and the best {BEST_ONLINE} online ones (where there is such a thing) "
        f"under the same protocol; every number that was found is in the benchmark's own table.md"
    )
    notes = [*weights, *notes, *_dependent(shown), choice, *cite.notes()]
    headings = ("benchmark", "metrics", "method", "values", "from")
    table = _terminal_table("all benchmarks", "", notes)
    for heading in headings:
        table.add_column(heading, no_wrap=heading in ("values", "from"))
    about, body = [], []
    for index, (cells, kind) in enumerate(lines):
        last = index + 1 == len(lines) or lines[index + 1][0][0] != cells[0]
        shown_cells = [*(("", "") if cells[:2] == about else cells[:2]), *cells[2:]]
        table.add_row(*map(Text, shown_cells), style=STYLES[kind], end_section=last)
        about = cells[:2]
        body.append([*about, EMPHASIS[kind].format(cells[2]), *cells[3:]])
    return table, _document("all benchmarks", "", _markdown_table(headings, "lllll", body), notes)


def write_benchmark_curves(results: Results, path: Path) -> Path:
    """The benchmark's curves with a line for each method, as a PNG."""
    panels = []
    for curve in results.benchmark.curves:
        metrics = [curve.metric.format(threshold) for threshold in curve.thresholds]
        lines = {
            result.name: [result.summaries[ALL].values.get(metric, math.nan) for metric in metrics]
            for result in results.methods
        }
        panels.append(Panel(title=curve.title, thresholds=curve.thresholds, unit=curve.unit, lines=lines))
    return write_png(path, _title(results), panels)


class Citations:
    """Numbers for sources, in the order in which they are first cited."""

    def __init__(self) -> None:
        self.numbers: dict[str, int] = {}

    def __call__(self, row: Published) -> str:
        """The sources of a row, such as "[1, 2]"."""
        cited = [self.numbers.setdefault(source, len(self.numbers) + 1) for source in row.sources]
        return f"[{', '.join(map(str, cited))}]"

    def notes(self) -> list[str]:
        return [f"[{number}] {source}" for source, number in self.numbers.items()]


def _rows(results: Results, listing: Listing | None, most: int | None = None) -> tuple[list[Row], list[str]]:
    """The lines and footnotes of a run's table.

    The ``most`` best comparable published rows are shown, and half as many others; None: all.
    """
    benchmark, cite, rows, shown = results.benchmark, Citations(), [], []
    groups = list(results.methods[0].summaries) if results.methods else []
    for group in groups:
        if len(groups) > 1:
            count = sum(group in (ALL, name) for name in results.groups.values())
            rows.append(Row(f"{group} ({_count(count, ITEMS[benchmark.kind])})", "heading"))
        for result in results.methods:
            values = [_measured(column, result, group) for column in benchmark.columns]
            speed = "" if group != ALL or result.per_second is None else _plain(result.per_second)
            kind = "chosen" if result is results.methods[-1] else "measured"
            rows.append(Row(_name(result), kind, values, speed, "here"))
    fitting = [
        row
        for row in _best_first(listing.rows if listing else (), benchmark.headline[0])
        if any(column.metric in row.values for column in benchmark.columns)
    ]
    alike = [row for row in fitting if row.difference(benchmark.protocol) is None]
    others = [row for row in fitting if row.difference(benchmark.protocol) is not None]
    bands = {"published": alike[:most], "published, not comparable": others[: most and most // 2]}
    for heading, band in bands.items():
        rows += [Row(heading, "heading")] if band else []
        for row in band:
            difference = row.difference(benchmark.protocol)
            name = row.label + (f": {difference}" if difference else "")
            values = [_published(column, row) for column in benchmark.columns]
            rows.append(Row(name, "published", values, source=cite(row)))
            shown.append(row)
    notes = [*_weights(results), *_notes(results), *_dependent(shown)]
    if listing is None or listing.none:
        why = listing.none if listing else "none are listed for this benchmark"
        notes.append(f"published numbers: {why}")
    elif len(fitting) > len(shown):
        notes.append(f"{len(fitting) - len(shown)} more published rows are in table.md")
    return rows, notes + cite.notes()


def best_published(benchmark: Benchmark, rows: Iterable[Published]) -> list[Published]:
    """The best comparable row, and the best online ones; each method once."""
    main = benchmark.headline[0]
    methods: dict[str, Published] = {}
    for row in _best_first(rows, main):
        if main.metric in row.values and row.difference(benchmark.protocol) is None:
            methods.setdefault(row.method, row)
    ranked = list(methods.values())
    online = [row for row in ranked if row.online in ("frame", None)][:BEST_ONLINE]
    return [row for row in ranked if row is ranked[0] or row in online]


def _best_first(rows: Iterable[Published], column: Column) -> list[Published]:
    sign = -1.0 if column.better == "higher" else 1.0
    return sorted(rows, key=lambda row: sign * row.values.get(column.metric, sign * math.inf))


def _title(results: Results) -> str:
    """The benchmark and how many items were evaluated: "5 of 30 videos"."""
    evaluated, whole, items = len(results.groups), len(results.benchmark), ITEMS[results.benchmark.kind]
    count = f"{evaluated} of {whole} {items}" if evaluated < whole else _count(evaluated, items)
    return f"{results.benchmark.title}: {count}"


def _protocol(benchmark: Benchmark) -> str:
    def text(value: object) -> str:
        if isinstance(value, bool) or value is None:
            return {True: "yes", False: "no", None: "none"}[value]
        return ", ".join(map(text, value)) if isinstance(value, list | tuple) else str(value)

    return "; ".join(f"{key}: {text(value)}" for key, value in benchmark.protocol.items())


def _measured(column: Column, result: MethodResult, group: str = ALL) -> str:
    value = result.summaries[group].values.get(column.metric, math.nan)
    return UNKNOWN if math.isnan(value) else f"{100 * value:.1f}" if column.percent else _plain(value)


def _published(column: Column, row: Published) -> str:
    value = row.values.get(column.metric)
    return UNKNOWN if value is None else f"{value:.1f}" if column.percent else _plain(value)


def _plain(value: float) -> str:
    """A number with some three digits."""
    return f"{value:.2f}" if abs(value) < 10 else f"{value:.1f}" if abs(value) < 1000 else f"{value:.0f}"


def _count(count: int, items: str) -> str:
    return f"{count} {items.removesuffix('s') if count == 1 else items}"


def _name(result: MethodResult) -> str:
    """A method's name, marked if its answers for points depend on one another."""
    dependent = result.independence is not None and not result.independence.passed
    return result.name + DEPENDENT * dependent


def _dependent(shown: Sequence[Published]) -> list[str]:
    note = f"{DEPENDENT} of a published method: {RULE} (from reading its code)"
    return [note] if any(row.depends for row in shown) else []


def _weights(results: Results) -> Iterator[str]:
    """Which weights the methods have."""
    for result in results.methods:
        settings = result.settings
        if "sha256" in settings:
            parts = [settings["ckpt"], f"sha256 {settings['sha256'][:12]}", settings.get("precision")]
            parts += [f"{key} {settings[key]:g}" for key in THRESHOLDS if settings.get(key) is not None]
            yield f"{result.name}: {', '.join(part for part in parts if part)}"


def _notes(results: Results) -> Iterator[str]:
    """Which methods passed the check of independence, and what could not be measured."""

    def text(check: Independence) -> str:
        points, videos = _count(check.points_of_each, "points"), _count(check.videos, "videos")
        largest = check.largest_px_at_256
        moved = "visible in one answer only" if largest is None else f"largest difference {largest:.2g} px"
        return f"{points} of each of {videos} asked for alone: {moved}"

    for result in results.methods:
        if result.independence is not None:
            passed = f"passed the independence check: {result.name}"
            failed = f"{DEPENDENT} {result.name}: {RULE}"
            yield f"{passed if result.independence.passed else failed} ({text(result.independence)})"
    headings = {column.metric: column.heading for column in results.benchmark.columns}
    gaps: dict[tuple[str, ...], dict[str, list[str]]] = {}  # by items without a value: metrics, methods
    for result in results.methods:
        for metric, items in result.summaries[ALL].undefined.items():
            if metric in headings:
                gaps.setdefault(tuple(items), {}).setdefault(headings[metric], []).append(result.name)
    for items, metrics in gaps.items():
        methods = dict.fromkeys(name for names in metrics.values() for name in names)
        of = "" if len(methods) == len(results.methods) else f" of {', '.join(methods)}"
        yield (
            f"{', '.join(metrics)}{of}: undefined on {len(items)} of {len(results.groups)} "
            f"{ITEMS[results.benchmark.kind]}, which are left out of the mean "
            f"({', '.join(items[:3])}{', ...' if len(items) > 3 else ''})"
        )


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


def _markdown_table(headings: Sequence[str], sides: str, rows: Sequence[Sequence[str]]) -> str:
    """``sides``: l or r for each column."""
    rule = ["---:" if side == "r" else "---" for side in sides]
    lines = [headings, rule, *([cell.replace("|", "\\|") for cell in row] for row in rows)]
    return "\n".join(f"| {' | '.join(line)} |" for line in lines)


def _document(title: str, protocol: str, table: str, notes: Sequence[str]) -> str:
    parts = [f"## {title}", protocol, table, "\n".join(f"- {note}" for note in notes)]
    return "\n\n".join(part for part in parts if part) + "\n"
