"""The same as ``retracker export``. Programs may import the other names from here, too."""

# ruff: noqa: F401
import sys
from contextlib import suppress

from retracker.__main__ import alias
from retracker.export.check import LIMIT, Clip, Differences, each_alone, step_by_step
from retracker.export.graph import FORMAT, INPUTS, OUTPUTS, FrameStep, export, named

with suppress(ModuleNotFoundError):  # onnxruntime is optional
    from retracker.export.runtime import ExportedTracker

main = alias("export")

if __name__ == "__main__":
    sys.exit(main())
