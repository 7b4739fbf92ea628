"""python tools/run_summary.py RUN_DIR: write summary.html and summary.md of a run again.

RUN_DIR is the output directory of a training (it holds run.json), even a running or killed one.
"""

import sys
from pathlib import Path

from retracker.commands.arguments import OneLineParser
from retracker.shell import exit_code, say
from retracker.training.summary import write_summary


def main(argv: list[str] | None = None) -> int:
    """Write both files; returns the exit code."""
    parser = OneLineParser(prog="run_summary", description=__doc__)
    parser.add_argument("directory", type=Path, metavar="RUN_DIR")
    directory = parser.parse_args(argv).directory
    return exit_code("run_summary", lambda: say(str(write_summary(directory))))


if __name__ == "__main__":
    sys.exit(main())
