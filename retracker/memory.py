"""How much memory is free, and whether the tracks of so many points fit into it."""

import math
from contextlib import suppress
from pathlib import Path

import psutil
import torch

# Bytes at the peak, rounded up.
POINT_BYTES = 400  # of the tables that describe a query
POSITION_BYTES = 48  # of one point in one frame: the result, and copies while it is put together and saved
FUSED_POSITION_BYTES = 1100  # the same for a point with keyframes, whose runs are kept until they are fused
NEGLIGIBLE_BYTES = 2**24  # for less, the system is not asked
# Where Linux states the limit of a container or a cluster job, and its use; in versions 2 and 1 of cgroups.
CGROUPS = Path("/sys/fs/cgroup")
OWN_CGROUPS = Path("/proc/self/cgroup")
CGROUP_FILES = (("", "memory.max", "anon"), ("memory", "memory.limit_in_bytes", "total_rss"))


def check_room(num_points: int, num_frames: int | None, num_fused: int = 0) -> int:
    """The bytes that the tracks take; raises ValueError if these are not free.

    ``num_frames`` is None if it is not known. ``num_fused`` of the points have several keyframes.
    """
    frame_bytes = num_points * POSITION_BYTES + num_fused * FUSED_POSITION_BYTES
    needed = num_points * POINT_BYTES + frame_bytes * (num_frames or 1)
    if needed > NEGLIGIBLE_BYTES and needed > (free := free_memory()):
        what = f"{num_points:,} points" + (f" in {num_frames:,} frames" if num_frames else "")
        raise ValueError(
            f"{what} need about {format_bytes(needed)} of memory, but {format_bytes(free)} are free; "
            f"use at most {num_points * free // needed:,} points{', or fewer frames' if num_frames else ''}"
        )
    return needed


def check_room_together(num_points: int, point_bytes: float | int, free: int) -> None:
    """Raise ValueError unless so many points fit at once. Splitting them would change their tracks."""
    if num_points * point_bytes > free:
        raise ValueError(
            f"this network's points depend on each other, and {num_points:,} of them at once need about "
            f"{format_bytes(num_points * point_bytes)} of memory, but {format_bytes(free)} are free; "
            f"use at most {int(free / point_bytes):,} at a time"
        )


def free_memory(device: torch.device | None = None) -> int:
    """The bytes that this process can still use, on a GPU or else in main memory."""
    if device is not None and device.type == "cuda":
        cached = torch.cuda.memory_reserved(device) - torch.cuda.memory_allocated(device)
        return torch.cuda.mem_get_info(device)[0] + cached
    return int(max(0, min(psutil.virtual_memory().available, _below_ulimit(), _below_cgroup_limits())))


def format_bytes(count: float | int) -> str:
    """Such as "350 MB", "1.2 GB" or "4,500 GB"."""
    if count < 10**9:
        return f"{count / 1e6:.0f} MB"
    gigabytes = int(count) // 10**9
    return f"{count / 1e9:.1f} GB" if gigabytes < 10 else f"{gigabytes:,} GB"


def _below_ulimit() -> float | int:
    if not hasattr(psutil, "RLIMIT_AS"):
        return math.inf
    process = psutil.Process()
    limit, _ = process.rlimit(psutil.RLIMIT_AS)
    return math.inf if limit == psutil.RLIM_INFINITY else limit - process.memory_info().vms


def _below_cgroup_limits() -> float | int:
    """What the tightest group around this process leaves. Cached files give way, so they do not count."""
    room: float | int = math.inf
    groups = OWN_CGROUPS.read_text().splitlines() if OWN_CGROUPS.exists() else []
    paths = {controllers: Path(path) for _, controllers, path in (line.split(":", 2) for line in groups)}
    for controller, limit_file, used_key in CGROUP_FILES:
        own = paths.get(controller, Path("/"))
        for group in (own, *own.parents):
            with suppress(OSError, ValueError, KeyError):  # no such group, or "max" for no limit
                folder = CGROUPS / controller / group.relative_to("/")
                used = dict(line.split() for line in (folder / "memory.stat").read_text().splitlines())
                room = min(room, int((folder / limit_file).read_text()) - int(used[used_key]))
    return room
