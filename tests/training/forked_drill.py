"""tools/fault_drill.py with less waiting. A script, run by test_tools.py.

Imports take most of a start, so torchrun and the ranks of the run that is hit are forks of this process,
which does not train. The undisturbed run, which they must equal, has interpreters of its own.
"""

import atexit
import gc
import os
import runpy
import signal
import subprocess
import sys
import traceback

import fault_drill
from pytorch_lightning.utilities import rank_zero_only
from torch.distributed.elastic.multiprocessing.api import PContext
from torch.distributed.elastic.multiprocessing.subprocess_handler import subprocess_handler

import retracker.train  # noqa: F401 -- once for all forks
from retracker.configuration import run_command

SHUTDOWN_S = 3  # after which torchrun kills a rank that was stopped; else 30


class Fork(subprocess.Popen):
    """``python -m module arguments`` in a fork; any other command as usual."""

    def __init__(self, args, **options):
        self.options = options
        super().__init__(args, **options)

    def _execute_child(self, args, *others):
        if args[0] != sys.executable or any(word.endswith("/undisturbed") for word in args):
            super()._execute_child(args, *others)
            return
        self.pid = os.fork()
        if self.pid == 0:
            self.start_afresh()
            os._exit(run_module(*args[args.index("-m") + 1 :]))
        self._child_created = True

    def start_afresh(self):
        """Give this process the session, output, signals and variables that a new one would have."""
        if self.options.get("start_new_session"):
            os.setsid()
        if log := self.options.get("stdout"):
            os.dup2(log.fileno(), 1)
            os.dup2(log.fileno(), 2)
        for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGQUIT):  # torchrun handles them
            signal.signal(number, signal.SIG_DFL)
        os.environ.update(self.options["env"])
        rank_zero_only.rank = int(os.environ.get("RANK", "0"))  # Lightning reads it at its import


def run_module(name, *arguments):
    """Returns the exit code."""
    sys.argv = [name, *arguments]
    try:
        runpy.run_module(name, run_name="__main__")
    except SystemExit as ended:
        return ended.code or 0
    except BaseException:  # noqa: BLE001 -- it must not reach the code of the parent
        traceback.print_exc()
        return 1
    finally:
        atexit._run_exitfuncs()
    return 0


if __name__ == "__main__":
    gc.freeze()  # else each fork would scan and copy the imported modules
    close = PContext.close
    PContext.close = lambda context, death_sig=None, timeout=SHUTDOWN_S: close(context, death_sig, timeout)
    subprocess.Popen = subprocess_handler.Popen = Fork
    sys.exit(run_command(fault_drill.run))
