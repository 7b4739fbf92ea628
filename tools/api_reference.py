"""python tools/api_reference.py [--check]: write the tracking settings into docs/settings.md.

An error message points to that page, so it must be readable without the site, which has the other reference.
"""

import argparse
import inspect
import sys
from collections.abc import Iterator, Sequence
from dataclasses import fields
from pathlib import Path

import griffe
from site_hooks import ROOT, FieldComments

from retracker.commands.arguments import OneLineParser
from retracker.media.files import write_text
from retracker.shell import exit_code
from retracker.stages.config import TrackingConfig

PAGE = ROOT / "docs" / "settings.md"
MARKER = "<!-- tools/api_reference.py writes the rest of this page from the comments of the settings. -->"


def main(argv: Sequence[str] | None = None) -> int:
    """Write or check the page; returns the exit code."""
    parser = OneLineParser(prog="api_reference", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--check", action="store_true", help="write nothing; fail if the page is out of date")
    parser.add_argument("--out", type=Path, default=PAGE, help="the page (default: docs/settings.md)")
    arguments = parser.parse_args(argv)
    return exit_code("api_reference", lambda: run(arguments))


def run(arguments: argparse.Namespace) -> None:
    introduction = PAGE.read_text(encoding="utf-8").partition(MARKER)[0]
    page = introduction + "\n".join([MARKER, *table_lines()]).replace("``", "`") + "\n"
    if not arguments.check:
        write_text(arguments.out, page)
    elif arguments.out.read_text(encoding="utf-8") != page:
        raise ValueError(f"{arguments.out} is out of date: run python tools/api_reference.py")


def table_lines() -> Iterator[str]:
    """A heading and a table for each stage."""
    for stage in fields(TrackingConfig):
        yield f"\n## {stage.name}\n\n{inspect.getdoc(stage.type)}\n"
        yield "| setting | default | meaning |\n|---|---|---|"
        for kind in stage.type.__mro__[:-1]:
            for name, setting in commented_fields(kind).items():
                yield f"| `{stage.name}.{name}` | {setting.value} | {setting.docstring.value} |"


def commented_fields(kind: type) -> dict[str, griffe.Attribute]:
    """The fields that a class itself defines."""
    source = inspect.getsource(kind)
    with griffe.temporary_visited_module(source, extensions=griffe.Extensions(FieldComments())) as module:
        return {name: module[kind.__name__][name] for name in inspect.get_annotations(kind)}


if __name__ == "__main__":
    sys.exit(main())
