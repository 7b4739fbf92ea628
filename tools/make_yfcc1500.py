"""The same as ``retracker data prepare yfcc1500``. Programs may import the other names from here, too."""

# ruff: noqa: F401
import sys

from retracker.__main__ import alias
from retracker.data.prepare.yfcc1500 import PAIRS, SCENES, packed

main = alias("data", "prepare", "yfcc1500")

if __name__ == "__main__":
    sys.exit(main())
