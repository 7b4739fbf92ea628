"""Module paths that configurations, checkpoints and scripts of ReTracker 0.1 name: they keep working."""

import importlib
import sys
from collections.abc import Sequence
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import MappingProxyType, ModuleType

# Where a module's names are, by its path below ``retracker``.
MOVED = MappingProxyType(
    {
        "benchmarks.dense_flow": "benchmarks.baselines",
        "benchmarks.homography_protocol": "benchmarks.homography",
        "benchmarks.homography_solvers": "benchmarks.solvers",
        "benchmarks.kubric": "benchmarks.tapvid",
        "benchmarks.local_matchers": "benchmarks.baselines",
        "benchmarks.peers.cotracker": "benchmarks.peer_nets",
        "benchmarks.peers.lightglue": "benchmarks.peer_nets",
        "benchmarks.peers.xfeat": "benchmarks.peer_nets",
        "benchmarks.plane_views": "benchmarks.photo_homographies",
        "benchmarks.pose_protocol": "benchmarks.pose",
        "benchmarks.resizing": "benchmarks.matching",
        "benchmarks.sift": "benchmarks.baselines",
        "benchmarks.synthetic_pose": "benchmarks.synthetic",
        "benchmarks.synthetic_val": "benchmarks.synthetic",
        "commands.boosters": "commands.methods",
        "commands.extractors": "commands.boost",
        "commands.match_lists": "commands.match",
        "commands.pose_scores": "commands.methods",
        "commands.track_queries": "commands.track",
        "data.crop": "data.augment",
        "data.datasets.k_epic": "data.datasets.kubric",
        "data.datasets.megadepth_d2net": "data.datasets.megadepth",
        "data.datasets.movi": "data.datasets.tracks_folder",
        "data.datasets.pseudo_labels": "data.datasets.tracks_folder",
        "data.datasets.scannetpp": "data.datasets.megadepth",
        "data.datasets.synthetic_posed": "data.datasets.synthetic",
        "data.datasets.warped_images": "data.pictures",
        "data.erase": "data.appearance",
        "data.feature_files": "data.features",
        "data.feature_module": "data.datamodule",
        "data.feature_pairs": "data.features",
        "data.feature_views": "data.features",
        "data.local_features": "data.features",
        "data.picture_warps": "data.pictures",
        "data.points": "data.augment",
        "data.scene_info": "data.datasets.megadepth",
        "data.sources": "data.stream",
        "data.synthetic.validation": "data.datasets.synthetic",
        "demo.downloads": "demo.files",
        "labelling.agreement": "labelling.labeller",
        "launch.same_code": "launch.group",
        "losses.anchors": "losses.tracking",
        "losses.coarse": "losses.tracking",
        "losses.confidence": "losses.tracking",
        "losses.dense": "losses.tracking",
        "losses.occlusion": "losses.tracking",
        "losses.position": "losses.tracking",
        "losses.taught": "losses.tracking",
        "models.choice": "models.tracker",
        "training.guard": "training.module",
        "training.held_out": "training.validation",
        "training.match_pictures": "training.pictures",
        "training.meters": "training.throughput",
        "training.patient_logger": "training.callbacks",
        "training.progress": "training.callbacks",
        "training.schedule": "training.optimisation",
        "training.soap": "training.optimisation",
        "training.trace": "training.callbacks",
        "training.watchdog": "training.callbacks",
        "visualize.canvas": "visualize.drawing",
    }
)


class OldPaths(MetaPathFinder, Loader):
    """Import a module of ``MOVED`` as an empty one that hands on all names of the one that took it over."""

    def find_spec(
        self,
        fullname: str,
        path: Sequence[str] | None = None,  # noqa: ARG002
        target: ModuleType | None = None,  # noqa: ARG002
    ) -> ModuleSpec | None:
        """None but for modules that moved, and the packages they were in."""
        name = fullname.removeprefix("retracker.")
        package = any(old.startswith(f"{name}.") for old in MOVED)
        return ModuleSpec(fullname, self, is_package=package) if name in MOVED or package else None

    def exec_module(self, module: ModuleType) -> None:
        """Let the module look its names up where they are."""
        name = module.__name__.removeprefix("retracker.")
        if name in MOVED:
            home = importlib.import_module(f"retracker.{MOVED[name]}")
            vars(module)["__getattr__"] = lambda name: getattr(home, name)


def install() -> None:
    """Look for old paths where Python finds no module."""
    if not any(isinstance(finder, OldPaths) for finder in sys.meta_path):
        sys.meta_path.append(OldPaths())


def current_target(target: str) -> str:
    """The path by which configurations name a class today."""
    module, _, name = target.removeprefix("retracker.").rpartition(".")
    return f"retracker.{MOVED[module]}.{name}" if module in MOVED else target
