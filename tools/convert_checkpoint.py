"""The same as ``retracker weights convert``."""

import sys

from retracker.__main__ import alias

main = alias("weights", "convert")

if __name__ == "__main__":
    sys.exit(main())
