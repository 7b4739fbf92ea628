"""Module paths that configurations, checkpoints and scripts of earlier releases name: they keep working."""

import importlib
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from importlib.abc import Loader, MetaPathFinder
from importlib.machinery import ModuleSpec
from types import MappingProxyType, ModuleType
from typing import Any

# Where a module's names are, by its path below ``retracker``: in one module, or spread over several.
MOVED: Mapping[str, str | tuple[str, ...]] = MappingProxyType(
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
        "checkpoint.legacy": "legacy.checkpoints",
        "checkpoint_files": "checkpoint.files",
        "commands.arguments.parser": "options",
        "commands.boosters": "benchmarks.methods",
        "commands.checking": "study.batch.checking",
        "commands.corrected_videos": "study.batch.corrected_videos",
        "commands.corrections": "study.batch.corrections",
        "commands.detecting": "study.batch.detecting",
        "commands.earlier_corrections": "study.batch.earlier_corrections",
        "commands.extractors": "commands.boost",
        "commands.forecast": "study.batch.forecast",
        "commands.inputs": "study.videos.inputs",
        "commands.jobs": "study.batch.jobs",
        "commands.live_source": "study.batch.live_source",
        "commands.match_lists": "commands.match",
        "commands.methods": "benchmarks.methods",
        "commands.output_names": "study.videos.output_names",
        "commands.points": "study.batch.points",
        "commands.pose_scores": "benchmarks.methods",
        "commands.requests": "study.batch.requests",
        "commands.result_files": "study.videos.result_files",
        "commands.result_folder": "study.videos.result_folder",
        "commands.reviewed_files": "study.videos.reviewed_files",
        "commands.shell": "shell",
        "commands.studies": "study.batch.studies",
        "commands.tables": "study.batch.tables",
        "commands.track_queries": "study.batch.one_video",
        "commands.track_save": ("results.saving", "results.tracked_frames"),
        "commands.writing": "study.batch.writing",
        "data.crop": "data.augment",
        "data.datasets.k_epic": "data.datasets.kubric",
        "data.datasets.megadepth_d2net": "data.datasets.megadepth",
        "data.datasets.movi": "data.datasets.tracks_folder",
        "data.datasets.pseudo_labels": "data.datasets.tracks_folder",
        "data.datasets.scannetpp": "data.datasets.megadepth",
        "data.datasets.synthetic_posed": "data.datasets.synthetic",
        "data.datasets.warped_images": "data.warped_images",
        "data.erase": "data.appearance",
        "data.feature_files": "data.keypoint_pairs",
        "data.feature_module": "data.datamodule",
        "data.feature_pairs": "data.keypoint_pairs",
        "data.feature_views": "data.keypoint_pairs",
        "data.features": "data.keypoint_pairs",
        "data.local_features": "data.keypoint_pairs",
        "data.picture_warps": "data.warped_images",
        "data.pictures": "data.warped_images",
        "data.points": "data.augment",
        "data.scene_info": "data.datasets.megadepth",
        "data.sources": "data.stream",
        "data.synthetic.validation": "data.datasets.synthetic",
        "demo.adopting": "study.review.adopting",
        "demo.answers": "study.review.answers",
        "demo.archives": "study.project.archives",
        "demo.autosave": "study.project.autosave",
        "demo.batch": "study.batch.process",
        "demo.cameras": "study.table.cameras",
        "demo.clips": "study.videos.clips",
        "demo.corrections": "study.review.corrections",
        "demo.curves": "study.table.curves",
        "demo.deeplabcut_project": "study.project.deeplabcut_project",
        "demo.descriptions": "study.project.descriptions",
        "demo.detector": "study.project.detector",
        "demo.downloads": "study.project.files",
        "demo.files": "study.project.files",
        "demo.folders": ("study.project.folders", "study.videos.importing"),
        "demo.importing": "study.videos.importing",
        "demo.job": "study.project.job",
        "demo.labelling": "study.project.labelling",
        "demo.learner": "study.project.learner",
        "demo.listing": "study.videos.listing",
        "demo.measuring": "study.table.measuring",
        "demo.opened_points": "study.project.opened_points",
        "demo.point_names": "study.project.point_names",
        "demo.points": "study.project.points",
        "demo.project": "study.project.project_file",
        "demo.publishing": "study.review.publishing",
        "demo.questions": "study.review.questions",
        "demo.results": "study.videos.states",
        "demo.review": "study.review.tracks",
        "demo.reviewed": "study.review.reviewed",
        "demo.saved_study": ("study.project.saved_study", "study.table.study_videos"),
        "demo.scheme": "study.project.scheme",
        "demo.session": "study.project.session",
        "demo.sessions": "study.project.sessions",
        "demo.store": "study.project.store",
        "demo.study": "study.batch.background",
        "demo.study_table": "study.table.study_table",
        "demo.suggestions": "study.project.suggestions",
        "demo.workspace": "study.project.workspace",
        "inference.encoding": "tracking.encoding",
        "inference.exported": "export.runtime",
        "inference.flow": "stages.motion.flow",
        "inference.frames": (
            "media.resizing",
            "tracking.encoding",
            "tracking.queries",
            "tracking.checks",
            "tracking.groups",
        ),
        "inference.kernels": ("cpu.simd", "cpu.threads", "cpu.jit"),
        "inference.live": "tracking.live",
        "inference.matching": "matching.matcher",
        "inference.motion": "media.units",
        "inference.motion_layers": "stages.motion.step",
        "inference.pair": ("matching.pair", "matching.rectify", "matching.proposals"),
        "inference.panorama": "matching.panorama",
        "inference.point_group": "tracking.groups",
        "inference.predictor": "tracking.cotracker",
        "inference.subpixel": ("stages.patches.alignment", "matching.subpixel", "media.resizing"),
        "inference.tracking": ("tracking.online", "tracking.queries", "tracking.video", "tracking.snapshot"),
        "inference.twin": "cpu.accelerate",
        "inference.twin.backbone": "cpu.sparse",
        "inference.twin.coarse": "cpu.classification",
        "inference.twin.layers": "cpu.layers",
        "inference.twin.products": "cpu.gemm",
        "inference.twin.refiner": "cpu.points",
        "inference.verification": "matching.ransac",
        "labelling.agreement": "labelling.labeller",
        "launch.same_code": "launch.group",
        "legacy.lookout.training": "training.parts.lookout",
        "losses.anchors": "losses.tracking",
        "losses.coarse": "losses.tracking",
        "losses.confidence": "losses.tracking",
        "losses.dense": "losses.tracking",
        "losses.occlusion": "losses.tracking",
        "losses.position": "losses.tracking",
        "losses.taught": "losses.tracking",
        "media.cuts": ("stages.visibility.cuts", "stages.visibility.step"),
        "media.features": "media.keypoint_files",
        "media.setups": "study.table.setups",
        "media.zones": "study.table.zones",
        "models.choice": "models.network",
        "models.lookout": "legacy.lookout.net",
        "models.shorthand": "legacy.attributes",
        "models.spotter": "stages.small_objects.spotter",
        "models.steerer": "stages.turning.steerer",
        "models.tracker": ("models.network", "stages.tracker"),
        "models.verifier": "stages.verifier.net",
        "moved": "legacy.moved",
        "pretrained": "checkpoint.pretrained",
        "release.calibrate": "training.parts.calibration",
        "release.distil.data": "training.parts.distillation.data",
        "release.distil.losses": "training.parts.distillation.losses",
        "release.distil.student": "training.parts.distillation.student",
        "release.files": "training.weight_files",
        "release.held_out": "training.parts.held_out",
        "release.interpolate": "training.interpolate",
        "release.lookout": "training.parts.lookout",
        "release.prune": "training.prune",
        "release.refiner.clips": "training.parts.refiner.clips",
        "release.refiner.examples": "training.parts.refiner.examples",
        "release.refiner.recording": "training.parts.refiner.recording",
        "release.refiner.training": "training.parts.refiner.training",
        "release.spotter": ("training.parts.spotter", "stages.small_objects.loss"),
        "release.steerer": ("training.parts.steerer", "stages.turning.regression"),
        "release.verifier": ("training.parts.verifier", "stages.verifier.loss"),
        "results.paths": "study.table.paths",
        "results.summary": ("study.table.summary", "study.table.recordings", "study.table.animal_paths"),
        "resuming": "training.resume",
        "tracking.alignment": "stages.patches.alignment",
        "tracking.config": (
            "stages.config",
            "ranges",
            "models.settings",
            "stages.motion.settings",
            "stages.patches.settings",
            "stages.turning.settings",
            "stages.small_objects.settings",
            "stages.verifier.settings",
            "stages.visibility.settings",
            "legacy.settings",
        ),
        "tracking.cues": "stages.verifier.cues",
        "tracking.cuts": "stages.visibility.cuts",
        "tracking.departures": "legacy.lookout.step",
        "tracking.dots": "legacy.dots",
        "tracking.flow": "stages.motion.flow",
        "tracking.motion_layers": "stages.motion.step",
        "tracking.ops": "stages.ops",
        "tracking.patches": "stages.patches.step",
        "tracking.pipeline": "stages.pipeline",
        "tracking.selection": "stages.selection",
        "tracking.spot_windows": "stages.small_objects.windows",
        "tracking.spots": (
            "stages.small_objects.step",
            "stages.small_objects.state",
            "stages.small_objects.phases",
            "stages.small_objects.search",
        ),
        "tracking.state": (
            "stages.state",
            "stages.frame",
            "stages.patches.state",
            "stages.motion.state",
            "stages.turning.state",
            "stages.small_objects.state",
            "legacy.state",
        ),
        "tracking.turning": "stages.turning.step",
        "tracking.verification": "stages.verifier.step",
        "tracking.visibility": "stages.visibility.step",
        "training.guard": "training.module",
        "training.held_out": "training.validation",
        "training.match_pictures": "training.image_logging",
        "training.meters": "training.throughput",
        "training.patient_logger": "training.callbacks",
        "training.pictures": "training.image_logging",
        "training.progress": "training.callbacks",
        "training.schedule": "training.optimisation",
        "training.soap": "training.optimisation",
        "training.trace": "training.callbacks",
        "training.watchdog": "training.callbacks",
        "visualize.canvas": "visualize.drawing",
    }
)


# Names that left a module which still exists: by that module's path, the name and where it is.
MOVED_NAMES: Mapping[str, Mapping[str, str]] = MappingProxyType(
    {
        "commands.visualize": dict.fromkeys(("draw_result", "write_gif_or_mp4"), "results.rendering"),
        "detection.labels": {"read_labelled_frames": "detection.labels.reading"},
        "export.check": dict.fromkeys(("DIFFICULTIES", "rendered_clips"), "commands.export"),
        "media.track_files": {"read_tracks": "results"},
        "models.attention": {"rotate": "models.ops"},
        "models.memory": {"shift": "models.ops"},
        "models.refiner": {"correlation": "models.ops"},
        "tracking.clips": {"Stretch": "legacy.stretch"},
        "tracking.video": {"read_span": "tracking.reading", "track_passes": "legacy.stretch"},
        "types": {"TrackResult": "results"},
    }
)


# Functions of modules of ``MOVED`` that have other names in their new homes.
RENAMED = MappingProxyType(
    {"cpu_twin": "accelerate", "has_twin": "can_accelerate", "is_twin": "is_accelerated"}
)


class OldPaths(MetaPathFinder, Loader):
    """Import a module of ``MOVED`` as an empty one that hands on all names of those that took it over."""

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
            vars(module)["__getattr__"] = partial(look_up, name)


class OldNames(MetaPathFinder):
    """Import a module of ``MOVED_NAMES`` as usual, and let it hand on the names that left it.

    The module cannot do so itself: the new homes import it, so it would close an import cycle.
    """

    def find_spec(
        self,
        fullname: str,
        path: Any = None,  # that of a namespace package is not a Sequence
        target: ModuleType | None = None,
    ) -> ModuleSpec | None:
        """What the other finders find, with its loader wrapped; None for all other modules."""
        package, _, name = fullname.partition(".")
        if package != "retracker" or name not in MOVED_NAMES:
            return None
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            spec = finder.find_spec(fullname, path, target)
            if spec is not None and spec.loader is not None:
                spec.loader = OldNamesLoader(spec.loader)
                return spec
        return None


class OldNamesLoader(Loader):
    """Run a module with its usual loader, then give it a ``__getattr__`` for the names that left it."""

    def __init__(self, usual: Loader) -> None:
        self.usual = usual

    def exec_module(self, module: ModuleType) -> None:
        """Put the usual loader back, from which tracebacks and ``inspect`` get the source, and run it."""
        assert module.__spec__ is not None
        module.__loader__ = module.__spec__.loader = self.usual
        self.usual.exec_module(module)
        vars(module)["__getattr__"] = partial(look_up_name, module.__name__.removeprefix("retracker."))


def install() -> None:
    """Look for old paths where Python finds no module, and for old names where a module has none."""
    if not any(isinstance(finder, OldPaths) for finder in sys.meta_path):
        sys.meta_path.append(OldPaths())
        sys.meta_path.insert(0, OldNames())


def homes_of(old: str) -> tuple[str, ...]:
    """The full paths of the modules that took over a module of ``MOVED``."""
    homes = MOVED[old]
    return tuple(f"retracker.{home}" for home in ([homes] if isinstance(homes, str) else homes))


def look_up(old: str, name: str) -> object:
    """What a module of ``MOVED`` offered under a name."""
    for home in map(importlib.import_module, homes_of(old)):
        if hasattr(home, RENAMED.get(name, name)):
            return getattr(home, RENAMED.get(name, name))
    raise AttributeError(f"module 'retracker.{old}' has no attribute {name!r}")


def look_up_name(module: str, name: str) -> object:
    """What a module of ``MOVED_NAMES`` offered under a name."""
    if name not in MOVED_NAMES[module]:
        raise AttributeError(f"module 'retracker.{module}' has no attribute {name!r}")
    return getattr(importlib.import_module(f"retracker.{MOVED_NAMES[module][name]}"), name)


def current_target(target: str) -> str:
    """The path by which configurations name a class today."""
    module, _, name = target.removeprefix("retracker.").rpartition(".")
    if module not in MOVED:
        return target
    homes = (home for home in homes_of(module) if hasattr(importlib.import_module(home), name))
    return f"{next(homes, homes_of(module)[0])}.{name}"
