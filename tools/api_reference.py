"""python tools/api_reference.py [--check]: write docs/api.md from the docstrings of the public API.

The page covers the names in ``retracker.__all__``, the records they return, and every tracking setting. It is
made from the source text without importing it, so it does not depend on the version of Python or a library.
"""

import argparse
import ast
import re
import sys
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, fields
from functools import cache
from pathlib import Path

import retracker
from retracker.commands.arguments import OneLineParser
from retracker.commands.shell import exit_code
from retracker.media.files import write_text
from retracker.stages.config import TrackingConfig

ROOT = Path(__file__).parents[1]
PAGE = ROOT / "docs" / "api.md"
WIDTH = 100  # longer signatures get one argument per line
# A name without a module is one of ``retracker.__all__``. Those that are not listed go into a last section.
SECTIONS = {
    "Loading weights": ["load"],
    "Tracking videos": [
        "track",
        "correct",
        "check",
        "Grid",
        "Mask",
        "Dense",
        "TrackResult",
        "Reason",
        "read_tracks",
    ],
    "Reviewing": ["doubtful_stretches", "retracker.results.review.DoubtfulStretch"],
    "Learning named points": [
        "learn",
        "Detector",
        "retracker.detection.report.Report",
        "read_detector",
        "propose",
    ],
    "Labels of other programs": ["read_labels", "Labels", "Label", "Provenance", "StoredVideo"],
    "Measuring": [
        "measure",
        "Scale",
        "Axes",
        "retracker.results.measuring.Measurement",
        "retracker.media.units.Angle",
        "retracker.media.fitting.Fit",
        "retracker.media.fitting.Coefficient",
    ],
    "Tracking frame by frame": [
        "OnlineTracker",
        "retracker.types.FrameTracks",
        "retracker.tracking.live.LiveTracker",
        "retracker.media.camera.open_camera",
    ],
    "Matching": [
        "match",
        "warp",
        "verify",
        "PairMatcher",
        "retracker.matching.matcher.Matches",
        "retracker.matching.matcher.Warp",
        "retracker.matching.ransac.Geometry",
        "retracker.matching.ransac.NoGeometryError",
    ],
    "Other interfaces": [
        "CoTrackerPredictor",
        "CoTrackerOnlinePredictor",
        "retracker.export.runtime.ExportedTracker",
        "retracker.visualize.inline.Inline",
    ],
    "Configuration": ["TrackingConfig"],
}
INTRODUCTION = """\
# API reference

This page is generated from the docstrings by `python tools/api_reference.py`; edit those, not the page. For
examples, see [Tracking](tracking.md#python) and [Matching](matching.md#python).

In shapes, T is the number of frames, N of points, M of matches and B of videos in a batch. H and W are the
height and width in pixels."""

Definition = ast.FunctionDef | ast.ClassDef


@dataclass(frozen=True)
class Source:
    """The text of a module, and the functions and classes at its top level."""

    path: Path
    text: str
    definitions: dict[str, Definition]

    def code(self, node: ast.AST) -> str:
        """A node as it is written, on one line."""
        return " ".join((ast.get_source_segment(self.text, node) or "").split())

    def value(self, node: ast.expr) -> str:
        """As ``code``, but a constant of this module is replaced by its value."""
        for statement in ast.parse(self.text).body if isinstance(node, ast.Name) else ():
            is_constant = isinstance(statement, ast.Assign) and isinstance(statement.value, ast.Constant)
            if is_constant and self.code(statement.targets[0]) == self.code(node):
                return self.code(statement.value)
        return self.code(node)

    def comment(self, node: ast.stmt) -> str:
        """The comment lines directly above a statement, and the comment after it."""
        lines = self.text.splitlines()
        parts = [lines[node.lineno - 1].partition("  # ")[2]]
        for line in reversed(lines[: node.lineno - 1]):
            if not line.lstrip().startswith("#"):
                break
            parts.insert(0, line.lstrip("# "))
        return " ".join(parts).strip().replace("``", "`")


def main(argv: Sequence[str] | None = None) -> int:
    """Write or check the page; returns the exit code."""
    parser = OneLineParser(prog="api_reference", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--check", action="store_true", help="write nothing; fail if the page is out of date")
    parser.add_argument("--out", type=Path, default=PAGE, help="the page (default: docs/api.md)")
    arguments = parser.parse_args(argv)
    return exit_code("api_reference", lambda: run(arguments))


def run(arguments: argparse.Namespace) -> None:
    if not arguments.check:
        write_text(arguments.out, render_page())
    elif arguments.out.read_text(encoding="utf-8") != render_page():
        raise ValueError(f"{arguments.out} is out of date: run python tools/api_reference.py")


def render_page() -> str:
    """The whole page as Markdown."""
    listed = {name for names in SECTIONS.values() for name in names}
    unlisted = [name for name in retracker.__all__ if name not in listed]
    sections = SECTIONS | ({"Other names": unlisted} if unlisted else {})
    blocks = [INTRODUCTION]
    for title, names in sections.items():
        blocks.append(f"## {title}")
        for name in names:
            blocks += describe(name)
    blocks += describe_settings()
    return "\n\n".join(block for block in blocks if block) + "\n"


@cache
def read_module(module: str) -> Source:
    path = ROOT.joinpath(*module.split("."))
    path = path / "__init__.py" if path.is_dir() else path.with_suffix(".py")
    text = path.read_text(encoding="utf-8")
    definitions = {node.name: node for node in ast.parse(text).body if isinstance(node, Definition)}
    return Source(path, text, definitions)


def describe(dotted_name: str) -> Iterator[str]:
    """The blocks of Markdown for one function or class."""
    module, _, name = dotted_name.rpartition(".")
    source = read_module(module or retracker._HOMES[name])
    if name not in source.definitions:
        raise ValueError(f"{source.path}: does not define {name}")
    node = source.definitions[name]
    path = source.path.relative_to(ROOT).as_posix()
    yield f"### {name}"
    yield f"`{module or 'retracker'}.{name}` ([source](../{path}))"
    if isinstance(node, ast.ClassDef):
        yield from describe_class(source, node)
    else:
        yield signature(source, node, name)
        yield docstring(node)


def describe_class(source: Source, node: ast.ClassDef) -> Iterator[str]:
    """Constructor, docstring, fields and public methods."""
    methods = {member.name: member for member in node.body if isinstance(member, ast.FunctionDef)}
    if "__init__" in methods:
        yield signature(source, methods["__init__"], node.name)
    yield docstring(node)
    if "Attributes:" not in (ast.get_docstring(node) or ""):
        yield "\n".join(field_lines(source, node).values())
    for name, method in methods.items():
        if not name.startswith("_") and ast.get_docstring(method):
            yield f"#### {node.name}.{name}"
            decorators = " ".join(source.code(decorator) for decorator in method.decorator_list)
            yield "A property." if "property" in decorators else signature(source, method, name)
            yield docstring(method)


def field_lines(source: Source, node: ast.ClassDef) -> dict[str, str]:
    """By name, a list item for each field or enumeration member, with those of base classes in the module."""
    lines: dict[str, str] = {}
    for base in node.bases:
        inherited = source.definitions.get(source.code(base))
        if isinstance(inherited, ast.ClassDef):
            lines |= field_lines(source, inherited)
    for member in node.body:
        if isinstance(member, ast.AnnAssign | ast.Assign):
            code = source.code(member)
            name = re.split(r"\W", code)[0]
            comment = source.comment(member)
            lines.pop(name, None)  # an overriding field stands where its own class has it
            lines[name] = f"- `{code}`" + (f": {comment}" if comment else "")
    return lines


def signature(source: Source, function: ast.FunctionDef, name: str) -> str:
    """A code block that shows how to call a function."""

    def parameter(argument: ast.arg, default: ast.expr | None = None) -> str:
        return source.code(argument) + ("" if default is None else f" = {source.value(default)}")

    given = function.args
    positional = [*given.posonlyargs, *given.args]
    defaults = [None] * (len(positional) - len(given.defaults)) + given.defaults
    parameters = [parameter(*pair) for pair in zip(positional, defaults, strict=True)]
    parameters = [text for text in parameters if text not in ("self", "cls")]
    if given.vararg or given.kwonlyargs:
        parameters.append("*" + (parameter(given.vararg) if given.vararg else ""))
    parameters += [parameter(*pair) for pair in zip(given.kwonlyargs, given.kw_defaults, strict=True)]
    if given.kwarg:
        parameters.append("**" + parameter(given.kwarg))

    has_result = function.returns is not None and function.name != "__init__"
    result = f" -> {source.code(function.returns)}" if has_result else ""
    text = f"{name}({', '.join(parameters)}){result}"
    if len(text) > WIDTH:
        text = f"{name}(\n" + "".join(f"    {line},\n" for line in parameters) + f"){result}"
    return f"```text\n{text}\n```"


def docstring(node: Definition) -> str:
    """A docstring as Markdown: sections such as "Args:" become lists."""
    paragraphs = (ast.get_docstring(node) or "").replace("``", "`").split("\n\n")
    return "\n\n".join(section_as_list(paragraph) for paragraph in paragraphs)


def section_as_list(paragraph: str) -> str:
    heading, _, body = paragraph.partition("\n")
    if not (re.fullmatch(r"\w+:", heading) and body.startswith(" ")):
        return paragraph
    entries = re.split(r"\n(?=\S)", textwrap.dedent(body))  # indented lines continue an entry
    if not all(re.match(r"\w+: ", entry) for entry in entries):
        return f"**{heading}** {' '.join(body.split())}"
    items = [re.sub(r"^(\w+):", r"- `\1`:", " ".join(entry.split())) for entry in entries]
    return f"**{heading}**\n\n" + "\n".join(items)


def describe_settings() -> Iterator[str]:
    """A table for each stage of ``TrackingConfig``, with the comments of its settings."""
    yield "## Tracking settings"
    yield (
        "Pixels are those of the working size. NCC is normalised cross-correlation, from -1 to 1.\n\n"
        "**The defaults are not the values of `tiny`.** They apply to older weights, which store none.\n"
        "`tiny` has `motion.enabled`, `patches.follow`, `patches.crop_at_border` and `dots.enabled` on,\n"
        "and `motion.forget_occluders` off; `configs/model/tiny_packaged.yaml` has all its values. New\n"
        "models get those of `configs/tracking/full.yaml`. `model.tracking` shows those of your weights."
    )
    for stage in fields(TrackingConfig):
        classes = [(read_module(kind.__module__), kind.__name__) for kind in stage.type.__mro__[:-1]]
        rows = ["| setting | default, if not stored | meaning |", "|---|---|---|"]
        for source, name in classes:
            for setting in fields_of(source.definitions[name]):
                dotted = f"{stage.name}.{source.code(setting.target)}"
                rows.append(f"| `{dotted}` | {source.code(setting.value)} | {source.comment(setting)} |")
        source, name = classes[0]
        yield f"### Settings of {stage.name}"
        yield docstring(source.definitions[name])
        yield "\n".join(rows)


def fields_of(node: Definition) -> list[ast.AnnAssign]:
    return [member for member in node.body if isinstance(member, ast.AnnAssign)]


if __name__ == "__main__":
    sys.exit(main())
