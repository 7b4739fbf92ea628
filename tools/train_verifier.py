"""The same as ``retracker weights verifier``."""

import sys

from retracker.__main__ import alias

main = alias("weights", "verifier")

if __name__ == "__main__":
    sys.exit(main())
