"""Work that the first process of a run does alone."""

import signal
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from typing import Any

import torch
from torch import distributed

from retracker.host import FAILURE, MISTAKE, signals

PATIENCE = timedelta(days=7)


def on_first_process(work: Callable[[], int]) -> int:
    """Call ``work`` in rank 0, and return its exit code in all. The others wait without using their GPUs.

    They must not end earlier, also not by a signal: srun and torchrun would then end the first.
    """
    if not distributed.is_initialized():
        return work()
    group: Any = distributed.new_group(backend="gloo", timeout=PATIENCE)
    code = torch.tensor(FAILURE)
    if distributed.get_rank() > 0:
        for number in signals("SIGTERM", "SIGUSR1", "SIGINT"):
            signal.signal(number, signal.SIG_IGN)
    try:
        if distributed.get_rank() == 0:
            code.fill_(work())
    except ValueError, OSError:
        code.fill_(MISTAKE)  # so that no launcher starts the run again
        raise
    finally:
        with suppress(RuntimeError):  # a peer was killed; what the first has done stays
            distributed.broadcast(code, src=0, group=group)
    return int(code)
