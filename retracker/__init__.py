"""ReTracker: follow any points through a video, online and causally."""

import importlib
import os
from types import MappingProxyType
from typing import TYPE_CHECKING

from retracker.sample import SAMPLE_VIDEO as SAMPLE_VIDEO

if TYPE_CHECKING:
    from retracker.checkpoint import load
    from retracker.detection.detector import Detector, read_detector
    from retracker.detection.proposals import propose
    from retracker.learning import learn
    from retracker.matching.matcher import PairMatcher, match, warp
    from retracker.matching.ransac import verify
    from retracker.media.labels.queries import Labels
    from retracker.media.labels.reading import read_labels
    from retracker.media.labels.records import Label, Provenance, StoredVideo
    from retracker.media.stills import Stills
    from retracker.media.units import Axes, Scale
    from retracker.results import SparseResult, TrackResult, read_tracks
    from retracker.results.animals import exchange
    from retracker.results.measuring import measure
    from retracker.results.review import doubtful_stretches
    from retracker.stages.config import TrackingConfig
    from retracker.stages.positions import FrameStages
    from retracker.study.setup.rules import Rest, Trial
    from retracker.study.setup.setup_files import read_setup, save_setup
    from retracker.study.setup.setups import Setup
    from retracker.study.setup.zones import Circle, Polygon
    from retracker.study.table.study_table import Summary, summarise
    from retracker.tracking.cotracker import CoTrackerOnlinePredictor, CoTrackerPredictor
    from retracker.tracking.cover import Cover
    from retracker.tracking.online import OnlineTracker
    from retracker.tracking.queries import Dense, Grid, Mask
    from retracker.tracking.several import BatchTracker
    from retracker.tracking.video import check, correct, track
    from retracker.types import Reason

__version__ = "0.9.0.dev0"  # setup.py reads this line
__all__ = [
    "doubtful_stretches",
    "exchange",
    "Stills",
    "propose",
    "learn",
    "read_detector",
    "Detector",
    "Axes",
    "BatchTracker",
    "Circle",
    "CoTrackerOnlinePredictor",
    "CoTrackerPredictor",
    "Cover",
    "Dense",
    "FrameStages",
    "Grid",
    "Label",
    "Labels",
    "Mask",
    "OnlineTracker",
    "PairMatcher",
    "Polygon",
    "Provenance",
    "Reason",
    "Rest",
    "Scale",
    "Setup",
    "SparseResult",
    "StoredVideo",
    "Summary",
    "TrackResult",
    "TrackingConfig",
    "Trial",
    "check",
    "correct",
    "load",
    "match",
    "measure",
    "read_labels",
    "read_setup",
    "read_tracks",
    "save_setup",
    "summarise",
    "track",
    "verify",
    "warp",
]

# Read at MKL's first call. Else a product's last bits depend, on some processors, on where its numbers lie in
# memory, and a point alone differs from the same point among others.
os.environ.setdefault("MKL_CBWR", "AUTO,STRICT")

# Where each public name is defined; imported on first use, so that one module does not load all others.
_HOMES = MappingProxyType(
    {
        "Axes": "retracker.media.units",
        "BatchTracker": "retracker.tracking.several",
        "Circle": "retracker.study.setup.zones",
        "CoTrackerOnlinePredictor": "retracker.tracking.cotracker",
        "CoTrackerPredictor": "retracker.tracking.cotracker",
        "Cover": "retracker.tracking.cover",
        "Dense": "retracker.tracking.queries",
        "Detector": "retracker.detection.detector",
        "FrameStages": "retracker.stages.positions",
        "Grid": "retracker.tracking.queries",
        "Label": "retracker.media.labels.records",
        "Labels": "retracker.media.labels.queries",
        "Mask": "retracker.tracking.queries",
        "OnlineTracker": "retracker.tracking.online",
        "PairMatcher": "retracker.matching.matcher",
        "Polygon": "retracker.study.setup.zones",
        "Provenance": "retracker.media.labels.records",
        "Reason": "retracker.types",
        "Rest": "retracker.study.setup.rules",
        "Scale": "retracker.media.units",
        "Setup": "retracker.study.setup.setups",
        "SparseResult": "retracker.results",
        "Stills": "retracker.media.stills",
        "StoredVideo": "retracker.media.labels.records",
        "Summary": "retracker.study.table.study_table",
        "TrackResult": "retracker.results",
        "TrackingConfig": "retracker.stages.config",
        "Trial": "retracker.study.setup.rules",
        "check": "retracker.tracking.video",
        "correct": "retracker.tracking.video",
        "doubtful_stretches": "retracker.results.review",
        "exchange": "retracker.results.animals",
        "learn": "retracker.learning",
        "load": "retracker.checkpoint",
        "match": "retracker.matching.matcher",
        "measure": "retracker.results.measuring",
        "propose": "retracker.detection.proposals",
        "read_detector": "retracker.detection.detector",
        "read_labels": "retracker.media.labels.reading",
        "read_setup": "retracker.study.setup.setup_files",
        "read_tracks": "retracker.results",
        "save_setup": "retracker.study.setup.setup_files",
        "summarise": "retracker.study.table.study_table",
        "track": "retracker.tracking.video",
        "verify": "retracker.matching.ransac",
        "warp": "retracker.matching.matcher",
    }
)


def __getattr__(name: str) -> object:
    if name not in _HOMES:
        raise AttributeError(f"module 'retracker' has no attribute {name!r}")
    return getattr(importlib.import_module(_HOMES[name]), name)


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
