"""The same as ``retracker data prepare movi``. Programs may import the other names from here, too."""

# ruff: noqa: F401
import sys

from retracker.__main__ import alias
from retracker.data.prepare.movi import FEATURES, convert, convert_all, missing_chunks, write_clip
from retracker.data.prepare.movi_tracks import CORNERS, FULL, Scene, balanced, label_centre, rotations

main = alias("data", "prepare", "movi")

if __name__ == "__main__":
    sys.exit(main())
