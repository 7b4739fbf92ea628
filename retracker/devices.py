"""The device and the precision of every command, and which device a network is on."""

import logging
import os
import re
import time
import warnings
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import cache

import torch
import torch.nn.functional as F
from torch import nn

from retracker.geometry.coords import sample_image

log = logging.getLogger(__name__)
BF16_CAPABILITY = (8, 0)  # Ampere; on older cards torch emulates bf16
ARCHITECTURE = re.compile(r"(sm|compute)_(\d+)(\d)([af]?)")  # as nvcc names them: sm_86, compute_90a

type Devices = int | str | Sequence[int]  # as ``trainer.devices``: auto, a number of GPUs, or their indices


def best_device(*, to_train: bool = False) -> str:
    """The name of this process's GPU, else of Apple's if it can do the work, else of the CPU."""
    if gpus := usable_gpus():
        index = _own(gpus)
        return f"cuda:{index}" if index else "cuda"
    can_track = torch.backends.mps.is_available() and has_operators("mps")
    return "mps" if can_track and (not to_train or has_gradients("mps")) else "cpu"


def device_of(name: str, option: str = "device") -> torch.device:
    """The device of a name such as auto or cuda:1. A bare cuda is this process's own GPU.

    Raises ValueError, which names ``option``, if the device cannot be used.
    """
    try:
        device = torch.device(best_device() if name == "auto" else name)
        if device.type == "cuda" and torch.cuda.is_available():
            indices = None if device.index is None else [device.index]
            return torch.device("cuda", _own(_asked_for(indices, option)))
        torch.empty(0, device=device)
    except (RuntimeError, AssertionError) as error:  # torch asserts that it was built with CUDA
        raise ValueError(f"{option}: cannot use {name!r} on this machine (try auto or cpu)") from error
    return device


def devices_for_jobs(name: str, own: torch.device) -> list[torch.device]:
    """Those that a command may use, whose ``own`` device was chosen by this name.

    They are all GPUs, unless the name has an index, or torchrun or srun has started this process.
    """
    # The script of a Slurm job has the local id 0, too, but is no step.
    is_task = os.environ.get("SLURM_STEP_ID") or os.environ.get("SLURM_LOCALID", "0") != "0"
    if own.type != "cuda" or name not in ("auto", "cuda") or is_task or os.environ.get("LOCAL_RANK"):
        return [own]
    return [torch.device("cuda", index) for index in usable_gpus()]


def takes_batches(net: nn.Module) -> bool:
    """Whether a network's device tracks several videos at once."""
    return net_device(net).type == "cuda"


def autocast(device: torch.device, precision: str, option: str = "precision") -> AbstractContextManager:
    """The context in which a net infers in fp32 or bf16. Raises ValueError for bf16 on a card without it."""
    if precision != "bf16":
        return nullcontext()
    if device.type == "cuda":
        _check_bf16([device.index], option, instead="fp32")
    return torch.autocast(device.type, dtype=torch.bfloat16)


def net_device(net: nn.Module) -> torch.device:
    """The device of a network's weights."""
    return next(net.parameters()).device


def same_random_numbers(device: torch.device) -> AbstractContextManager:
    """A block after which the host and a GPU draw the same random numbers again."""
    return torch.random.fork_rng([device] if device.type == "cuda" else [])


def time_when_done(device: torch.device, clock: Callable[[], float] = time.perf_counter) -> float:
    """The time in seconds, once a GPU has finished the work that it was given."""
    if device.type != "cpu":
        torch.accelerator.synchronize(device)
    return clock()


# Training: these take the settings of ``trainer``.


def choose_hardware(accelerator: str, devices: Devices, precision: str) -> dict[str, object]:
    """These three arguments as Lightning is to get them: left to itself, it takes any card that it sees."""
    gpus = training_gpus(accelerator, devices)
    precision = choose_precision(precision, accelerator, devices)
    if accelerator == "auto":
        accelerator = "cuda" if gpus else best_device(to_train=True)
    if gpus and (count := _count(devices)) and count > len(gpus):
        raise ValueError(f"trainer.devices: {count} processes need a GPU each, and {len(gpus)} can be used")
    if gpus and len(gpus) < torch.cuda.device_count():
        devices = gpus
    return {"accelerator": accelerator, "devices": devices, "precision": precision}


def training_gpus(accelerator: str, devices: Devices = "auto") -> list[int]:
    """The indices of the GPUs that train. Raises ValueError if the settings demand one that cannot."""
    if accelerator not in ("auto", "gpu", "cuda") or not torch.cuda.is_available():
        return []
    indices = _indices(devices)
    if accelerator == "auto" and indices is None:
        return usable_gpus()[: _count(devices)]
    return _asked_for(indices, "trainer.accelerator")[: _count(devices)]


def uses_gpu(accelerator: str) -> bool:
    """Whether training runs on a GPU."""
    return bool(training_gpus(accelerator))


def num_devices(devices: Devices, accelerator: str) -> int:
    """The processes that Lightning starts on a machine."""
    return _count(devices) or len(training_gpus(accelerator)) or 1


def choose_precision(precision: str, accelerator: str, devices: Devices = "auto") -> str:
    """Auto is bf16 if all GPUs that train have it. Raises ValueError if it is demanded and one has not."""
    gpus = training_gpus(accelerator, devices)
    if precision == "auto":
        return "bf16-mixed" if gpus and all(map(_has_bf16, gpus)) else "32-true"
    if "bf16" in str(precision):
        _check_bf16(gpus, "trainer.precision", instead="auto")
    return precision


def _indices(devices: Devices) -> list[int] | None:
    if isinstance(devices, str):
        return [int(index) for index in devices.strip(",").split(",")] if "," in devices else None
    return [int(index) for index in devices] if isinstance(devices, Sequence) else None


def _count(devices: Devices) -> int | None:
    """None stands for all that there are."""
    if (indices := _indices(devices)) is not None:
        return len(indices)
    return int(str(devices)) if str(devices).isdigit() else None


# What a card can do.


def usable_gpus() -> list[int]:
    """The indices of the GPUs for which this torch has kernels; a line names the others, once."""
    present = range(torch.cuda.device_count() if torch.cuda.is_available() else 0)
    usable = [index for index in present if _can_run(index)]
    if left_out := [index for index in present if index not in usable]:
        _warn_once(f"{_no_kernels(left_out)}: using {'the other GPUs' if usable else 'the CPU'}")
    return usable


def has_kernels(capability: tuple[int, int], built_for: Sequence[str]) -> bool:
    """Whether a card can run code that was compiled for these architectures.

    Only NVIDIA's are judged, as by torch itself: a build for ROCm is taken to fit its card.
    """
    architectures = [match.groups() for name in built_for if (match := ARCHITECTURE.fullmatch(name))]

    def fits(kind: str, major: str, minor: str, suffix: str) -> bool:
        oldest = (int(major), int(minor))
        if suffix == "a":  # it uses features of this one architecture
            return capability == oldest
        is_portable = kind == "compute" and not suffix  # PTX, which the driver compiles for any later card
        return capability >= oldest and (is_portable or capability[0] == oldest[0])

    return not architectures or any(fits(*architecture) for architecture in architectures)


def _asked_for(indices: list[int] | None, option: str) -> list[int]:
    """These GPUs, or with None all that are usable. Raises ValueError if they cannot be used."""
    present = range(torch.cuda.device_count())
    if indices is None and any(map(_can_run, present)):
        return usable_gpus()
    indices = list(present) if indices is None else indices
    if missing := [index for index in indices if index not in present]:
        raise ValueError(f"{option}: there is no GPU {missing[0]} among {len(present)} (try auto or cpu)")
    if refused := [index for index in indices if not _can_run(index)]:
        raise ValueError(f"{option}: {_no_kernels(refused)}; choose cpu, or install a torch that has them")
    return indices


def _own(gpus: Sequence[int]) -> int:
    """The one of this process, by its number among those that torchrun or srun started on this machine."""
    process = int(os.environ.get("LOCAL_RANK") or os.environ.get("SLURM_LOCALID") or 0)
    return gpus[process % len(gpus)]


def _can_run(index: int) -> bool:
    with warnings.catch_warnings():  # when CUDA starts, torch spends a page on each card that cannot
        warnings.filterwarnings("ignore", r"Found GPU\d|\s*.* with CUDA capability sm_")
        return has_kernels(torch.cuda.get_device_capability(index), torch.cuda.get_arch_list())


def _has_bf16(index: int) -> bool:
    return torch.cuda.get_device_capability(index) >= BF16_CAPABILITY


def _check_bf16(gpus: Sequence[int], option: str, instead: str) -> None:
    if emulating := [index for index in gpus if not _has_bf16(index)]:
        raise ValueError(f"{option}: bf16 is only emulated on {_named(emulating)}; choose {instead}")


def _no_kernels(gpus: Sequence[int]) -> str:
    built_for = " ".join(torch.cuda.get_arch_list())
    return f"this torch has no kernels for {_named(gpus)}, only for {built_for}"


def _named(gpus: Sequence[int]) -> str:
    def named(index: int) -> str:
        major, minor = torch.cuda.get_device_capability(index)
        return f"GPU {index} ({torch.cuda.get_device_name(index)}, sm_{major}{minor})"

    return ", ".join(map(named, gpus))


@cache
def _warn_once(line: str) -> None:
    log.warning(line)


def has_operators(device: str) -> bool:
    """Whether a device has the less common operators of tracking: not every torch has them for Apple's."""
    try:
        image = torch.ones(1, 1, 2, 2, device=device)
        F.interpolate(image, (1, 1), mode="bilinear", antialias=True)
        sample_image(image, image[0])
        torch.linalg.solve_ex(torch.eye(2, device=device), image[0, 0])
        image.nanmedian(-1)
        image.index_copy(0, torch.zeros(1, dtype=torch.long, device=device), image)
        torch.triu_indices(2, 2, device=device)
    except RuntimeError:  # NotImplementedError is one
        return False
    return True


@torch.enable_grad()
def has_gradients(device: str) -> bool:
    """Whether a device has the backward pass of sampling, which came late to Apple's."""
    try:
        image = torch.ones(1, 1, 2, 2, device=device, requires_grad=True)
        sample_image(image, image[0]).sum().backward()
    except RuntimeError:
        return False
    return True
