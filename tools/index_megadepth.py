"""The same as ``retracker data prepare megadepth``. Programs may import the other names from here, too."""

# ruff: noqa: F401
import sys

from retracker.__main__ import alias
from retracker.data.prepare.colmap import ColmapView, read_colmap
from retracker.data.prepare.megadepth import BINS, DEPTHS, common_points, find_model, index_scene

main = alias("data", "prepare", "megadepth")

if __name__ == "__main__":
    sys.exit(main())
