"""The same as ``retracker weights prune``."""

import sys

from retracker.__main__ import alias

main = alias("weights", "prune")

if __name__ == "__main__":
    sys.exit(main())
