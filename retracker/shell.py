"""What commands and batches share: argument checks, model loading, progress bars and one-line errors."""

import importlib.util
import os
import re
import shutil
import signal
import sys
import warnings
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, redirect_stdout, suppress
from io import StringIO
from pathlib import Path
from typing import Any

import torch
from av.error import FFmpegError
from torch import nn

from retracker.checkpoint import load
from retracker.configuration import RunFailed
from retracker.devices import device_of
from retracker.host import FAILURE, MISTAKE, STOPPED, Outage, signals
from retracker.media.resizing import SHORTEST_PX
from retracker.progress import with_title, write_line
from retracker.stages.encoding import can_carry
from retracker.tracking.checks import check_tracker

INTERRUPTED = 130  # what shells report after Ctrl-C
FAILURES = (ValueError, OSError, RuntimeError, MemoryError, FFmpegError)  # that must not cost other work
OUT_OF_MEMORY = (
    "out of memory",
    "can't allocate memory",
    "CUBLAS_STATUS_ALLOC_FAILED",
    "CUDNN_STATUS_ALLOC_FAILED",
)
ACCUMULATE = "trainer.accumulate_grad_batches"
# What costs memory in training, most expensive first, and the configuration's keys for it.
MEMORY_KEYS = (
    ("clips at a time", r"data\.batch_size"),
    ("clip length", r"data\.(train\..+|window)\.num_frames"),
    ("points", r"data\.(train\..+|pairing|transform\..+)\.num_points|module\.supervision\.num_anchors"),
    ("image size", r"data\.(train\..+|transform\..+)\.size"),
)

Stop = Callable[[], int]  # 0 until the work is to end early; then the exit code for that


def exit_code(program: str, action: Callable[[], int | None]) -> int:
    """Run a command, which may return an exit code; its warnings, errors and Ctrl-C become one line each."""
    usual, warnings.formatwarning = warnings.formatwarning, lambda message, *_: f"{program}: {message}\n"
    try:
        return attempt(program, action)
    except KeyboardInterrupt:
        complain(program, "interrupted; nothing half-written is left")
        return INTERRUPTED
    finally:
        warnings.formatwarning = usual


def attempt(program: str, action: Callable[[], int | None], where: str = "") -> int:
    """Run a command, or one of its items; returns its exit code, which is 2 for a user's mistake.

    ``where`` names the item, for errors that do not do so themselves.
    """
    try:
        return action() or 0
    except (ValueError, OSError, RunFailed, Outage) as error:
        complain(program, error if where.removesuffix(": ") in str(error) else f"{where}{error}")
        return MISTAKE if isinstance(error, ValueError | OSError) else FAILURE
    except (RuntimeError, MemoryError) as error:
        if not out_of_memory(error):
            raise
        detail = f" ({error})" if str(error) else ""
        complain(program, f"{where}out of memory{detail}; lower sizes, or points at a time")
        return FAILURE


@contextmanager
def quietly() -> Iterator[None]:
    """Drop the remarks, warnings and failures of a look ahead. The work itself will report them.

    It silences all threads, so it must not be used while a batch runs.
    """
    with suppress(*FAILURES), redirect_stdout(StringIO()), warnings.catch_warnings(action="ignore"):
        yield


def complain(program: str, error: Exception | str) -> None:
    """Print an error in one line on stderr."""
    write_line(sys.stderr, f"{program}: {' '.join(str(error).split())}")


def say(line: str) -> None:
    """Write one line for the user; what the terminal's encoding lacks, as in a file's name, is escaped."""
    encoding = sys.stdout.encoding or "utf-8"
    line = with_title(line).encode(encoding, "backslashreplace").decode(encoding)
    write_line(sys.stdout, line)


def pick(source: object, *names: str) -> dict[str, Any]:
    """Some attributes, as keyword arguments."""
    return {name: getattr(source, name) for name in names}


def refuse(*rules: tuple[object, str]) -> None:
    """Raise ValueError with the message of the first (condition, message) whose condition holds."""
    for broken, message in rules:
        if broken:
            raise ValueError(message)


def require_extra(extra: str, *packages: str) -> None:
    """Raise ValueError, naming the pip extra that brings them, if optional packages are missing."""
    missing = [name for name in packages if importlib.util.find_spec(name) is None]
    if missing:
        raise ValueError(f'needs {" and ".join(missing)}: pip install "retracker[{extra}]"')


def parse_formats(text: str, known: Collection[str]) -> tuple[str, ...]:
    """The formats named in ``--save``; raises ValueError for one that is not known."""
    formats = tuple(dict.fromkeys(part.strip() for part in text.split(",") if part.strip()))
    unknown = [name for name in formats if name not in known]
    if unknown or not formats:
        raise ValueError(f"--save: expected some of {', '.join(known)}, got {(unknown or [text])[0]!r}")
    return formats


def parse_numbers(text: str) -> list[float]:
    """Comma-separated numbers; an empty list if any of them is not a number."""
    try:
        return [float(cell) for cell in text.split(",")]
    except ValueError:
        return []


def check_folder(option: str, folder: Path) -> None:
    """Make the folder if it is missing, before the work; raises ValueError if it cannot be written."""
    try:
        folder.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise ValueError(f"{option}: cannot make the folder {folder} ({error.strerror})") from error
    if not os.access(folder, os.W_OK):
        raise ValueError(f"{option}: may not write into {folder}")


def check_positive(option: str, value: int | None) -> None:
    """Raise ValueError naming the option if its value is given and not positive."""
    if value is not None and value < 1:
        raise ValueError(f"{option}: expected a positive number, got {value}")


def check_numbers(args: Any, *positive: str) -> None:
    """Raise ValueError if one of these options is not positive, or --image-size only a few feature cells."""
    for name, value in pick(args, *positive).items():
        check_positive(f"--{name.replace('_', '-')}", value)
    if args.image_size is not None and args.image_size < SHORTEST_PX:
        raise ValueError(f"--image-size: expected {SHORTEST_PX} px or more, got {args.image_size}")


def load_model(ckpt: str, device: str, dino_every: int | None = None) -> nn.Module:
    """Load a tracker onto the device, with ``--dino-every`` in its settings.

    Raises ValueError if it is no tracker, if there is no such device, or if it has no DINOv2 for that option.
    """
    target = find_device(device)
    model = check_tracker(load(ckpt), ckpt)
    if dino_every is not None:
        if dino_every > 1 and not can_carry(model):
            raise ValueError(f"--dino-every: {ckpt} has no DINOv2; leave the option out, or add --ckpt dino")
        model.tracking = model.tracking.override({"dino.every": dino_every})
    return model.to(target)


def find_device(device: str) -> torch.device:
    """The device of a name such as auto or cuda:1; raises ValueError if it cannot be used."""
    return device_of(device, "--device")


def compile_model(net: nn.Module) -> None:
    """Let ``torch.compile`` make the net quicker; raises ValueError on a CPU without a C++ compiler."""
    on_cpu = next(net.parameters()).device.type == "cpu"
    if on_cpu and not any(map(shutil.which, (os.environ.get("CXX", "g++"), "g++", "clang++"))):
        raise ValueError("--compile: needs a C++ compiler (g++ or clang++), and there is none")
    say("compiling: one of the first frames takes a minute or more; graphs are cached for the next time")
    net.compile(frozen=True)


@contextmanager
def interruptible() -> Iterator[Stop]:
    """Yield what tells of Ctrl-C, a scheduler's SIGTERM or a closed terminal, which then end nothing.

    A second Ctrl-C raises KeyboardInterrupt. A signal that is ignored, as under nohup, stays so.
    """
    code = 0

    def on_ctrl_c(*_: object) -> None:
        nonlocal code
        signal.signal(signal.SIGINT, on_second_ctrl_c)
        code = code or INTERRUPTED

    def on_second_ctrl_c(*_: object) -> None:
        nonlocal code
        code = STOPPED  # for other threads, which would go on drawing their videos
        raise KeyboardInterrupt

    def on_ending(number: int, _: object) -> None:
        nonlocal code
        code = STOPPED
        if number in signals("SIGHUP"):
            _leave_closed_terminal()

    before = {signal.SIGINT: signal.signal(signal.SIGINT, on_ctrl_c)}
    for number in signals("SIGTERM", "SIGHUP", "SIGBREAK"):
        if signal.getsignal(number) != signal.SIG_IGN:
            before[number] = signal.signal(number, on_ending)
    try:
        yield lambda: code
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


def _leave_closed_terminal() -> None:
    """Writing to it fails, even of nothing, and a progress bar would raise that."""
    for descriptor in (1, 2):
        try:
            os.write(descriptor, b"")
        except OSError:
            os.dup2(os.open(os.devnull, os.O_WRONLY), descriptor)


def out_of_memory(error: BaseException) -> bool:
    """Whether an error means that GPU or CPU memory ran out."""
    if isinstance(error, torch.OutOfMemoryError | MemoryError):
        return True
    return isinstance(error, RuntimeError) and any(words in str(error) for words in OUT_OF_MEMORY)


def memory_advice(error: BaseException, settings: Mapping[str, object]) -> str:
    """One sentence: what happened, and what to lower; ``settings`` are the configuration's dotted keys."""

    def matching(pattern: str, least: int) -> str:
        """The keys that fit, with their values; numbers below ``least`` cannot be lowered."""
        return ", ".join(
            f"{key} (now {value})"
            for key, value in settings.items()
            if re.fullmatch(pattern, key)
            and not isinstance(value, bool | str | None)
            and (not isinstance(value, int | float) or value >= least)
        )

    what = str(error).strip().splitlines()[0] if str(error).strip() else type(error).__name__
    found = {name: matching(pattern, 2) for name, pattern in MEMORY_KEYS}
    steps = [f"{name}: {keys}" for name, keys in found.items() if keys]
    is_accumulated = settings.get("target_batch") or settings.get("global_batch")  # a step keeps its clips
    if (batch := found["clips at a time"]) and not is_accumulated:
        steps[0] = f"{batch}, and raise {ACCUMULATE} (now {settings.get(ACCUMULATE, 1)}) as much: "
        steps[0] += "the global batch stays"
    if recompute := matching(r"recompute\..+", 0):
        steps.append(f"what is kept for the backward pass: set {recompute} above 0")
    listed = "; ".join(f"{n}. {step}" for n, step in enumerate(steps, start=1))
    return f"out of memory: {what.rstrip('.')}. Lower, in this order, until it fits: {listed}"
