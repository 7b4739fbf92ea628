"""A rendered clip to try ReTracker with. The command line calls it ``sample``."""

from pathlib import Path

SAMPLE_VIDEO = Path(__file__).with_name("sample.mp4")
