"""What all parsers share: errors in one line, suggestions for typos, decimal commas, and several actions."""

import argparse
import re
import sys
from collections.abc import Iterable, Mapping, Sequence
from difflib import get_close_matches
from math import inf
from typing import Any, NoReturn

from retracker.host import MISTAKE

USE_A_POINT = "a comma separates numbers here, so write decimals with a point, as in 12.5"
THOUSANDS = re.compile(r"[-+]?[1-9]\d{0,2},\d{3}")  # 1,250 is read in two ways
ROUND_THOUSANDS = re.compile(r"[1-9]\d{0,2},\d00")  # of frame rates: 1,000 is doubtful, but 23,976 is not


class OneLineParser(argparse.ArgumentParser):
    """Reports errors in one line, without the usage text; its description is printed as written.

    Every option of ``type=float`` takes a decimal comma. Those whose metavar lists coordinates, such as X,Y,
    cannot, and say so. An option that is given twice with different values is refused.
    """

    def __init__(self, **options: Any) -> None:
        options.setdefault("formatter_class", argparse.RawDescriptionHelpFormatter)
        super().__init__(**options)
        self.register("type", float, decimal)
        self.register("action", None, OnlyOnce)
        self._negative_number_matcher = re.compile(r"-[.,]?\d")  # -12,5 is a value, not an option

    def _get_value(self, action: argparse.Action, arg_string: str) -> Any:
        names = re.search(r"(T,)?X,Y|FX,FY,CX,CY", str(action.metavar))
        for index, part in enumerate(arg_string.split(";")):
            if names and has_too_many_numbers(part, names[0]):
                where = action.option_strings[0] + (f", point {index}" if ";" in names.string else "")
                count = ("two", "three", "four")[names[0].count(",") - 1]
                expected = f"expected {count} numbers {names[0].lower()}"
                self.error(f"{where}: {expected}, got {part!r}; {USE_A_POINT}")
        return super()._get_value(action, arg_string)

    def error(self, message: str) -> NoReturn:
        _, _, unknown = message.partition("unrecognized arguments: ")
        hint = did_you_mean(unknown.partition(" ")[0].partition("=")[0], self._option_string_actions)
        sys.stderr.write(f"{self.prog}: {message}{hint} (see {self.prog} --help)\n")
        raise SystemExit(MISTAKE)


class OnlyOnce(argparse.Action):
    """Stores a value, and refuses another: people repeat an option to add values."""

    given: Any = None

    def __call__(
        self, parser: argparse.ArgumentParser, namespace: argparse.Namespace, values: Any, option: Any = None
    ) -> None:
        if self.given not in (None, values):
            first, second = (
                " ".join(map(str, value)) if isinstance(value, list) else value
                for value in (self.given, values)
            )
            parser.error(f"{option} is given twice, as {first} and as {second}; give it once")
        self.given = values
        setattr(namespace, self.dest, values)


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


def decimal(text: str, doubtful: re.Pattern[str] = THOUSANDS) -> float:
    """A number with a decimal point or comma. It is refused if the comma may separate thousands."""
    text = text.strip()
    with_point, without = text.replace(",", "."), text.replace(",", "")
    if doubtful.fullmatch(text) or ("," in text and with_point.count(".") > 1):
        advice = f"write {with_point} or {without}" if doubtful.fullmatch(text) else "write one decimal point"
        raise argparse.ArgumentTypeError(f"the comma in {text} can be read in two ways: {advice}")
    return float(with_point)


def has_too_many_numbers(text: str, names: str) -> bool:
    """Whether a list of numbers is longer than that of their ``names``, as it is with decimal commas."""
    return bool(re.fullmatch(r"[-+\d\s.,]+", text)) and text.count(",") > names.count(",")


def frame_rate(text: str) -> float:
    """The type of an option that takes frames per second, as a number or as a fraction."""
    frames, slash, seconds = text.partition("/")
    try:
        fps = decimal(frames, ROUND_THOUSANDS) / (decimal(seconds, ROUND_THOUSANDS) if slash else 1)
    except ValueError, ZeroDivisionError:
        fps = 0.0
    if not 0 < fps < inf:
        examples = "such as 240, or 1/30 for a frame every 30 s"
        raise argparse.ArgumentTypeError(f"expected frames per second, {examples}, got {text!r}")
    return fps
