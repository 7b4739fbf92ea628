"""The same as ``retracker weights distil``."""

import sys

from retracker.__main__ import alias

main = alias("weights", "distil")

if __name__ == "__main__":
    sys.exit(main())
