"""A setup as a text file, in YAML, that people can edit."""

import os
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from os import PathLike
from pathlib import Path
from typing import Any

import yaml

from retracker.media.files import folded, sample_of, seen_from, write_text
from retracker.media.text_tables import open_text
from retracker.study.setup.entries import number_from, plain_key, setup_entries, setup_from
from retracker.study.setup.placer import Placer
from retracker.study.setup.setups import OF_ITS_VIDEO, Setup

VERSION = 3
MAX_BYTES = 2**21
SAMPLE_DIGITS = 16
HEADING = "# A setup for retracker measure --setup. Positions are [x, y] in pixels of the video.\n"
ON_VIDEO = "# The rest describes that video, so that it is not needed. Delete it if you name another one.\n"
NAME_LINE = re.compile(r"\b(?:name|video) *:[ \t]+(?![ \t\"'])[^}\n]*", re.IGNORECASE)
# As in "arm #2", but not in "arm # the left one", "arm  #left" or "day1.mp4 #first".
NUMBER_SIGN = re.compile(r"(?<!\w  )(?<!\.\w{3} )(?<!   )#(?=[^\s#]| *\d+[ \t]*(?:,|\.\w+|$))")
STAND_IN = "\ue000"  # for such a sign, while YAML would take it for the beginning of a comment


def read_setup(path: str | PathLike) -> Setup:
    """Read the setup in a text file, as the browser app and ``save_setup`` write it.

    Raises:
        ValueError: If the file has anything that is not understood. The message names the entry.
    """
    path = Path(path)
    if path.is_file() and path.stat().st_size > MAX_BYTES:
        raise ValueError(f"{path}: is too large to be a setup")
    with open_text(path, code_page="cp1252") as file:
        text = "\n".join(file.read().splitlines())
    try:
        text = NAME_LINE.sub(lambda line: NUMBER_SIGN.sub(STAND_IN, line[0]), text)
        setup = setup_from(_without_version(yaml.load(text, _Loader)))
    except yaml.MarkedYAMLError as error:
        line = f", line {error.problem_mark.line + 1}" if error.problem_mark else ""
        raise ValueError(f"{path}{line}: cannot be read as a setup ({error.problem})") from error
    except (yaml.YAMLError, ValueError, RecursionError) as error:
        raise ValueError(f"{path}: {error}") from error
    is_path = setup.video is not None and os.path.isfile(
        path.parent / setup.video
    )  # else a name in the study
    return replace(setup, video=path.parent / setup.video) if setup.video and is_path else setup


def save_setup(setup: Setup, path: str | PathLike) -> None:
    """Write a setup to a text file that people can edit, and that ``retracker measure --setup`` takes."""
    if setup.video is not None and os.path.isfile(video := os.fspath(setup.video)):
        if setup.background is None:
            setup = replace(setup, video_sample=sample_of(Path(video)))
            with suppress(ValueError):  # the table says why that video cannot be read
                setup = Placer(None).drawn_on(setup, Path(video))
        setup = replace(setup, video=seen_from(Path(path).parent, video))
    write_text(Path(path), setup_text(setup))


def setup_text(setup: Setup) -> str:
    setup = replace(setup, video_sample=setup.video_sample and setup.video_sample[:SAMPLE_DIGITS])
    entries = _plain({"version": VERSION} | setup_entries(setup))
    entries.get("arena", {}).pop("name", None)
    of_video = {key: entries.pop(key) for key in OF_ITS_VIDEO[2:] if key in entries}
    return HEADING + _dumped(entries) + (ON_VIDEO + _dumped(of_video) if of_video else "")


def video_of(setup: Setup, videos: Sequence[tuple[str, Path]], *, by_path: bool = True) -> Path:
    """Find a setup's video by its path, or among some with their names in the study. Raises ValueError."""
    path, sample = Path(setup.video or ""), setup.video_sample or ""
    named = path if by_path and path.is_file() else _named(path, videos)
    if named and sample_of(named).startswith(sample):
        return named
    same = next((file for _, file in videos if sample and sample_of(file).startswith(sample)), None)
    if named:
        advice = f"name {same or 'that one'}, or remove video_sample if the setup is right in this one"
        raise ValueError(f"{named}: is another file than the video in which the setup was made; {advice}")
    if same is None:
        advice = "state its present path, or name another video in which the setup is right"
        raise ValueError(f"{path}: the video in which the setup was made is not found; {advice}")
    return same


def _named(path: Path, videos: Sequence[tuple[str, Path]]) -> Path | None:
    """Only the whole of a name counts: day2/mouse1.mp4 is not day1/mouse1.mp4, nor is it mouse1.mp4."""
    wanted = folded(path.as_posix())
    files = [file for name, file in videos if folded(name) == wanted]
    if not files and len(path.parts) > 1:  # only one of the study's folders may be measured
        files = [file for _, file in videos if folded(file.as_posix()).endswith(f"/{wanted}")]
    return files[0] if len(files) == 1 else None


def _without_version(entries: object) -> object:
    if not isinstance(entries, dict):
        return entries
    entries = {plain_key(key): value for key, value in entries.items()}
    if number_from(version := entries.pop("version", None) or VERSION) > VERSION:
        raise ValueError(f"version: {version} is that of a newer ReTracker")
    return entries


def _dumped(entries: dict[str, Any]) -> str:
    texts = []
    for key, value in entries.items():
        flow = None if isinstance(value, dict | list) else False
        texts.append(
            yaml.safe_dump(
                {key: value}, allow_unicode=True, sort_keys=False, default_flow_style=flow, width=110
            )
        )
    return "".join(texts)


def _plain(value: Any) -> Any:
    """Leave out what is not stated, and the digits that the table does not show."""
    if isinstance(value, Mapping):
        return {key: _plain(own) for key, own in value.items() if own is not None}
    if isinstance(value, tuple | list):
        return list(map(_plain, value))
    if isinstance(value, str | bool):
        return value
    number = float(f"{value:.10g}")
    return int(number) if number.is_integer() else number


class _Loader(yaml.BaseLoader):
    """All values stay text, so that a zone may be called "no", and 010 is ten."""

    def compose_node(self, parent: Any, index: Any) -> Any:
        if self.check_event(yaml.AliasEvent):  # a few lines of them can stand for billions of entries
            raise yaml.MarkedYAMLError(problem="it has an alias", problem_mark=self.get_mark())
        return super().compose_node(parent, index)

    def construct_scalar(self, node: Any) -> Any:
        is_null = node.style is None and node.value in ("null", "~")
        return "" if is_null else node.value.replace(STAND_IN, "#")

    def construct_mapping(self, node: Any, deep: bool = False) -> Any:
        keys: set[str] = set()
        for key, _ in node.value:
            if (name := plain_key(str(key.value))) in keys:
                raise yaml.MarkedYAMLError(
                    problem=f"{key.value} is stated twice", problem_mark=key.start_mark
                )
            keys.add(name)
        return super().construct_mapping(node, deep)
