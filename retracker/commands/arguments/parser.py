"""What all parsers share: errors in one line, suggestions for typos, and commands with several actions."""

import argparse
import sys
from collections.abc import Iterable, Mapping, Sequence
from difflib import get_close_matches
from math import inf
from typing import Any, NoReturn

from retracker.host import MISTAKE


class OneLineParser(argparse.ArgumentParser):
    """Reports errors in one line, without the usage text; its description is printed as written."""

    def __init__(self, **options: Any) -> None:
        super().__init__(**{"formatter_class": argparse.RawDescriptionHelpFormatter} | options)

    def error(self, message: str) -> NoReturn:
        _, _, unknown = message.partition("unrecognized arguments: ")
        hint = did_you_mean(unknown.partition(" ")[0].partition("=")[0], self._option_string_actions)
        sys.stderr.write(f"{self.prog}: {message}{hint} (see {self.prog} --help)\n")
        raise SystemExit(MISTAKE)


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """A suffix for an error message that suggests the closest known word, if there is one."""
    return "".join(f"; did you mean {near}?" for near in get_close_matches(word, known, n=1))


def choose_action(
    program: str, description: str, actions: Mapping[str, str], argv: Sequence[str] | None
) -> tuple[str, list[str]]:
    """The action that the first word names, and the remaining words. ``actions`` says what each one does."""
    width = max(map(len, actions)) + 2
    listing = "".join(f"  {name:<{width}}{summary}\n" for name, summary in actions.items())
    epilog = f"actions:\n{listing}\n{program} ACTION --help says more."
    parser = OneLineParser(prog=program, description=description, epilog=epilog)
    parser.add_argument("action", nargs="?", metavar="ACTION", help="one of those below")
    parser.add_argument("words", nargs=argparse.REMAINDER, help="what the action takes")
    chosen = parser.parse_args(argv)
    expected = f"expected one of {', '.join(actions)}"
    if chosen.action is None:
        parser.error(expected)
    if chosen.action not in actions:
        parser.error(f"{expected}, got {chosen.action!r}{did_you_mean(chosen.action, actions)}")
    return chosen.action, chosen.words


def add_device(parser: argparse.ArgumentParser, default: str = "auto") -> None:
    """The option that says where a network runs."""
    about = "auto, cpu, cuda, cuda:1, mps, ... (default: %(default)s)"
    parser.add_argument("--device", default=default, help=about)


def add_training_device(parser: argparse.ArgumentParser) -> None:
    """The same for a tool that trains."""
    about = "sets trainer.accelerator (default: auto, which leaves it as it is)"
    parser.add_argument("--device", choices=("auto", "cpu", "cuda"), default="auto", help=about)


def training_overrides(device: str) -> list[str]:
    """What lets a training run on the CPU or on an NVIDIA GPU; nothing for another ``--device``."""
    kind, _, index = device.partition(":")
    if kind not in ("cpu", "cuda"):
        return []
    one_gpu = [f"trainer.devices=[{index}]"] if kind == "cuda" and index else []
    return [f"trainer.accelerator={kind}", *one_gpu]


def positive(text: str) -> int:
    """The type of an option that takes a whole number of at least 1."""
    if int(text) < 1:
        raise argparse.ArgumentTypeError(f"expected at least 1, got {text}")
    return int(text)


def frame_rate(text: str) -> float:
    """The type of an option that takes frames per second, as a number or as a fraction."""
    frames, slash, seconds = text.replace(",", ".").partition("/")
    try:
        fps = float(frames) / (float(seconds) if slash else 1)
    except (ValueError, ZeroDivisionError):
        fps = 0.0
    if not 0 < fps < inf:
        examples = "such as 240, or 1/30 for a frame every 30 s"
        raise argparse.ArgumentTypeError(f"expected frames per second, {examples}, got {text!r}")
    return fps
