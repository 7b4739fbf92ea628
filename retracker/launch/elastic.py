"""torchrun with meaningful exit codes: python -m retracker.launch.elastic [torchrun's options].

torchrun itself always fails with 1 and restarts after any failure. Here a user's mistake (exit code 2) ends
the run at once, and the exit code is that of the processes that failed.
"""

import signal
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from types import FrameType
from typing import Any

from torch.distributed import run
from torch.distributed.elastic.agent.server.local_elastic_agent import LocalElasticAgent
from torch.distributed.elastic.multiprocessing import SignalException
from torch.distributed.elastic.multiprocessing import api as processes
from torch.distributed.elastic.multiprocessing.errors import ChildFailedError
from torch.distributed.launcher import api

from retracker.host import FAILURE, HUNG, MISTAKE, STOPPED, signals


class Agent(LocalElasticAgent):
    """Does not restart after a user's mistake, and gives processes time to save whenever it ends them."""

    def _start_workers(self, worker_group):
        """Apply --shutdown-timeout to every shutdown.

        torch applies it only when it gets a signal itself: it kills processes 30 s after another one failed.
        """
        with _signals_deferred():
            pids = super()._start_workers(worker_group)
            context: Any = self._pcontext
            close = context.close
            context.close = lambda death_sig=None, *_, **__: close(death_sig, self._shutdown_timeout)
        return pids

    def _monitor_workers(self, worker_group):
        result = super()._monitor_workers(worker_group)
        if any(failure.exitcode == MISTAKE for failure in result.failures.values()):
            self._remaining_restarts = 0
        return result


@contextmanager
def _signals_deferred() -> Iterator[None]:
    """Hold back the signals that end torchrun, which would leave behind the processes that it is starting.

    Its handler is replaced, as it installs that itself, and the processes would inherit a blocked signal.
    """
    received: list[int] = []
    terminate = processes._terminate_process_handler

    def defer(signum: int, _frame: FrameType | None) -> None:
        received.append(signum)

    processes._terminate_process_handler = defer  # type: ignore[assignment]
    try:
        yield
    finally:
        processes._terminate_process_handler = terminate
        for signum in signal.valid_signals():
            if signal.getsignal(signum) is defer:
                signal.signal(signum, terminate)
    if received:
        terminate(received[0], None)


def main(argv: Sequence[str] | None = None) -> int:
    """Run torchrun; returns the exit code."""
    api.LocalElasticAgent = Agent  # type: ignore[misc]  # torchrun has no option for another agent
    try:
        run.main(argv)
    except ChildFailedError as error:
        sys.stderr.write(f"{error}\n")
        codes = {failure.exitcode for failure in error.failures.values()}
        return next((code for code in (MISTAKE, HUNG, STOPPED) if code in codes), FAILURE)
    except SignalException as received:
        if received.sigval in signals("SIGTERM", "SIGUSR1", "SIGINT"):  # forwarded; all processes have saved
            return STOPPED
        raise
    return 0


if __name__ == "__main__":
    sys.exit(main())
