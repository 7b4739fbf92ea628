"""README and docs: links, paths, snippets, commands and overrides are those of the code."""

import ast
import importlib
import io
import re
import shlex
from contextlib import redirect_stdout
from functools import cache
from pathlib import Path

import pytest

from retracker.__main__ import COMMANDS
from retracker.commands.arguments import PARSE
from retracker.configuration import compose_config
from retracker.stages.config import SETTINGS, TrackingConfig

ROOT = Path(__file__).parents[1]
PAGES = [
    *(ROOT / name for name in ("README.md", "CHANGELOG.md", "CONTRIBUTING.md")),
    ROOT / "retracker/weights/MODEL_CARD.md",
    *sorted((ROOT / "docs").glob("*.md")),
]
LINK = re.compile(r"!?\[[^\]]*\]\(([^)\s]+)\)")
FENCE = re.compile(r"^```(\w+)\n(.*?)^```", re.MULTILINE | re.DOTALL)
FILE = re.compile(r"`((?:retracker|configs|tools|scripts|tests|examples)/[\w./]*)`")
STEP = re.compile(r"\| `([\w/]+\.py)` \| `([\w.]+)` \|")  # of the walks in docs/architecture.md
HYDRA = {"train", "eval"}  # they take key=value, and few options
PROGRAM = re.compile(r"(tools|scripts|examples)/\S+|run_a100\.sh")
# Parts that readers are shown how to add.
EXAMPLES = {"beetles", "my_module", "mylab", "velocity"}
# A path on a line of its own names the file that the following blocks belong to.
PATH_OR_DIFF = re.compile(r"^`([\w/]+\.py)`$|^```diff\n(.*?)^```", re.MULTILINE | re.DOTALL)
SETTING = re.compile(rf"`(?:tracking\.)?((?:{'|'.join(TrackingConfig().to_dict())})\.(?!py`)\w+)[`=]")

every_page = pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)


def blocks(page: Path, language: str) -> list[str]:
    return [body for name, body in FENCE.findall(page.read_text(encoding="utf-8")) if name == language]


def prose(page: Path) -> str:
    return FENCE.sub("", page.read_text(encoding="utf-8"))


def anchors(page: Path) -> set[str]:
    """Those that GitHub makes of headings."""
    headings = [line.strip("# ").lower() for line in prose(page).splitlines() if line.startswith("#")]
    return {re.sub(r"[^\w\- ]", "", heading).replace(" ", "-") for heading in headings}


def calls(page: Path) -> list[list[str]]:
    """The words of every command, without its comment."""
    lines = "\n".join(blocks(page, "bash")).replace("\\\n", " ").splitlines()
    return [words for line in lines if (words := shlex.split(line, comments=True))]


def retracker_calls(page: Path) -> list[list[str]]:
    """The command's name and its arguments, however retracker is called."""
    found = []
    for words in calls(page):
        modules = [word for word in words if word in ("retracker.train", "retracker.eval")]
        if words[0] == "retracker":
            found.append(words[1:])
        elif modules:
            found.append([modules[0].partition(".")[2], *words[words.index(modules[0]) + 1 :]])
    return found


@cache
def options(command: str, *action: str) -> set[str]:
    """Every option that the help of a command names, and that of its actions."""
    if command in HYDRA:
        return {"--help", "--cfg", "--resolve", "--package"}
    text = io.StringIO()
    with redirect_stdout(text), pytest.raises(SystemExit):
        PARSE[command]([*action, "--help"])
    named = set(re.findall(r"(?<![\w-])--?[a-z][\w-]*", text.getvalue()))
    actions = re.findall(r"^  (\w+) ", text.getvalue().partition("\nactions:\n")[2], re.MULTILINE)
    return named.union(*(options(command, *action, name) for name in actions))


@cache
def compose_once(command: str, *words: str) -> None:
    compose_config(command, words, strict=True)


@cache
def sources() -> str:
    """All code that may define an option of a tool or script."""
    files = [ROOT / "run_a100.sh", *(ROOT / "scripts").iterdir(), *(ROOT / "tools").rglob("*")]
    files += (ROOT / "retracker").rglob("*.py")
    return "\n".join(
        path.read_text(encoding="utf-8") for path in files if path.suffix in (".py", ".sh", ".slurm")
    )


@every_page
def test_every_link_and_path_leads_somewhere(page):
    for target in LINK.findall(prose(page)):
        path, _, part = target.partition("#")
        there = page if not path else (page.parent / path).resolve()
        assert "://" in target or there.exists(), target
        assert not part or "://" in target or part in anchors(there), target
    for path in FILE.findall(prose(page)):
        assert (ROOT / path).exists() or EXAMPLES & set(re.findall(r"\w+", path)), path
    for path, name in STEP.findall(prose(page)):
        for part in name.split("."):
            assert re.search(rf"(def|class) {part}\b", (ROOT / path).read_text(encoding="utf-8")), (
                path,
                name,
            )


@every_page
def test_every_snippet_parses_and_imports_what_there_is(page):
    for body in blocks(page, "python"):
        for node in ast.walk(ast.parse(body)):
            if isinstance(node, ast.ImportFrom) and not EXAMPLES & set(node.module.split(".")):
                if node.module.startswith("retracker"):
                    module = importlib.import_module(node.module)
                    names = {name.name for name in node.names} - EXAMPLES
                    assert [name for name in names if not hasattr(module, name)] == []


@every_page
def test_every_command_option_and_override_is_known(page):
    for command, *words in retracker_calls(page):
        assert command in COMMANDS, command
        given = {word.partition("=")[0] for word in words if word.startswith("--")}
        assert not given or given <= options(command), (command, given)
        example = "..." in words or EXAMPLES & set(re.findall(r"\w+", " ".join(words)))
        if command in HYDRA and not given and not example:
            compose_once(command, *words)


@every_page
def test_every_tool_that_is_called_exists_and_has_these_options(page):
    for words in calls(page):
        at = next((index for index, word in enumerate(words) if PROGRAM.fullmatch(word)), None)
        if at is not None:
            assert (ROOT / words[at]).exists(), words[at]
            given = {word.partition("=")[0] for word in words[at:] if word.startswith("--")}
            assert [option for option in given if option not in sources()] == []


@every_page
def test_every_tracking_setting_that_is_named_exists(page):
    assert [name for name in SETTING.findall(prose(page)) if name not in SETTINGS] == []


def test_every_diff_in_the_examples_fits_its_file():
    diffs = []
    path = None
    for named, diff in PATH_OR_DIFF.findall((ROOT / "docs/extending.md").read_text(encoding="utf-8")):
        path = named or path
        if diff:
            diffs.append((path, diff))
    assert diffs
    for path, diff in diffs:
        before = "".join(line[1:] for line in diff.splitlines(keepends=True) if not line.startswith("+"))
        assert (ROOT / path).read_text(encoding="utf-8").count(before) == 1, (path, before)


def test_the_contents_list_every_page():
    listed = {"contents.md", *LINK.findall(prose(ROOT / "docs/contents.md"))}
    assert [page.name for page in (ROOT / "docs").glob("*.md") if page.name not in listed] == []
