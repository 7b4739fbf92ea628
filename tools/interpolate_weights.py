"""The same as ``retracker weights interpolate``."""

import sys

from retracker.__main__ import alias

main = alias("weights", "interpolate")

if __name__ == "__main__":
    sys.exit(main())
