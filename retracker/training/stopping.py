"""The signals that ask a training to save and stop: those of a cluster, and Ctrl-C."""

import signal
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from retracker.host import signals

OF_CLUSTERS = signals("SIGTERM", "SIGUSR1")  # sent before they take the machine away


@contextmanager
def on_stop_signals(stop: Callable[[int], None]) -> Iterator[None]:
    """Call ``stop`` with the number of such a signal. A second Ctrl-C raises KeyboardInterrupt.

    Ctrl-C is left alone where it is ignored, as in a shell's background, or where the caller handles it.
    """
    handlers: dict[int, Callable] = {}
    if threading.current_thread() is threading.main_thread():  # no other gets signals
        handlers = dict.fromkeys(OF_CLUSTERS, lambda number, _: stop(number))
        on_ctrl_c = signal.getsignal(signal.SIGINT)
        if on_ctrl_c is signal.default_int_handler or isinstance(on_ctrl_c, FirstCtrlC):
            handlers[signal.SIGINT] = FirstCtrlC(stop)
    before = {number: signal.signal(number, handler) for number, handler in handlers.items()}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)


class FirstCtrlC:
    """A handler of SIGINT that works once."""

    def __init__(self, stop: Callable[[int], None]) -> None:
        self.stop = stop

    def __call__(self, number: int, _frame: object) -> None:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        self.stop(number)
