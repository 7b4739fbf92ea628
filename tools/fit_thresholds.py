"""The same as ``retracker weights calibrate``."""

import sys

from retracker.__main__ import alias

main = alias("weights", "calibrate")

if __name__ == "__main__":
    sys.exit(main())
