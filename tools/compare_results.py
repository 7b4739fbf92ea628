"""The same as ``retracker compare``. Programs may import the other names from here, too."""

# ruff: noqa: F401
import sys

from retracker.__main__ import alias
from retracker.benchmarks.compare import (
    Run,
    compare,
    item_scores,
    paired_bootstrap,
    read_run,
    score_of,
    verdict,
)

main = alias("compare")

if __name__ == "__main__":
    sys.exit(main())
