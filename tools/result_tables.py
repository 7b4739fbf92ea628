"""python tools/result_tables.py [--check]: write the tables of docs/results.yaml into the manual.

A page shows a table between the lines ``<!-- results: NAME -->`` and ``<!-- end of results -->``.
"""

import argparse
import re
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

import yaml

from retracker.commands.arguments import OneLineParser
from retracker.media.files import write_text
from retracker.shell import exit_code

ROOT = Path(__file__).parents[1]
RESULTS = "docs/results.yaml"
PAGES = ("README.md", "retracker/weights/MODEL_CARD.md", "docs/*.md")
START = "<!-- results: "
END = "<!-- end of results -->"
TABLE = re.compile(rf"^{START}(\w+) -->\n(?:\|.*\n|\n)*{END}$", re.MULTILINE)
FIGURE = re.compile(r"[-+]?\d|$")  # how the cells of a right-aligned column begin


@dataclass(frozen=True, kw_only=True)
class Result:
    """An entry of the file of results."""

    method: str
    machine: str
    columns: list[str]
    rows: list[list[str]]

    def __post_init__(self) -> None:
        for row in self.rows:
            if len(row) != len(self.columns):
                raise ValueError(f"expected {len(self.columns)} cells in each row, got {row}")

    def markdown(self) -> str:
        """The table, with its columns of figures aligned to the right."""
        rules = ["---"]
        for column in range(1, len(self.columns)):
            has_figures = all(FIGURE.match(row[column]) for row in self.rows)
            rules.append("---:" if has_figures else "---")
        heading, *rows = (f"| {' | '.join(cells)} |" for cells in (self.columns, *self.rows))
        return "\n".join([heading, f"|{'|'.join(rules)}|", *rows])


def main(argv: Sequence[str] | None = None) -> int:
    """Write or check the pages; returns the exit code."""
    parser = OneLineParser(prog="result_tables", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--check", action="store_true", help="write nothing; fail if a page is out of date")
    parser.add_argument("--root", type=Path, default=ROOT, help="the repository (default: this one)")
    arguments = parser.parse_args(argv)
    return exit_code("result_tables", lambda: run(arguments))


def run(arguments: argparse.Namespace) -> None:
    results = read_results(arguments.root / RESULTS)
    for page in pages(arguments.root):
        text = page.read_text(encoding="utf-8")
        current = with_tables(text, results, page)
        if current == text:
            continue
        if arguments.check:
            raise ValueError(f"{page} is out of date: run python tools/result_tables.py")
        write_text(page, current)


def pages(root: Path) -> list[Path]:
    return sorted(page for pattern in PAGES for page in root.glob(pattern))


def read_results(path: Path) -> dict[str, Result]:
    """Every cell is read as text, so that 0.80 and +1.0 stay as they are written."""
    results = {}
    for name, entry in yaml.load(path.read_text(encoding="utf-8"), yaml.BaseLoader).items():
        try:
            results[name] = Result(**entry)
        except (TypeError, ValueError) as error:
            raise ValueError(f"{path}: {name}: {error}") from None
    return results


def with_tables(text: str, results: Mapping[str, Result], page: Path) -> str:
    """A page with the present tables between its markers. Raises ValueError for a wrong marker."""
    names = TABLE.findall(text)
    if len(names) != text.count(f"\n{START}") + text.startswith(START):
        raise ValueError(f"{page}: expected only a table between each {START}NAME --> and {END}")
    if unknown := [name for name in names if name not in results]:
        raise ValueError(f"{page}: {RESULTS} has no entry {unknown[0]}")
    return TABLE.sub(lambda found: f"{START}{found[1]} -->\n{results[found[1]].markdown()}\n\n{END}", text)


if __name__ == "__main__":
    sys.exit(main())
