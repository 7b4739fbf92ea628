"""The present paths of the classes that stored checkpoints and configurations name by an earlier one."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Any

PACKAGE = "retracker."
# Both paths are below the package. Add a row whenever something that a ``_target_`` has named is moved.
MOVED_TARGETS: Mapping[str, str] = MappingProxyType(
    {
        "benchmarks.dense_flow.dis_flow": "benchmarks.baselines.dis_flow",
        "benchmarks.homography_protocol.HomographyProtocol": "benchmarks.homography.HomographyProtocol",
        "benchmarks.homography_solvers.OpenCVHomography": "benchmarks.solvers.OpenCVHomography",
        "benchmarks.homography_solvers.PoseLibHomography": "benchmarks.solvers.PoseLibHomography",
        "benchmarks.kubric.KubricBenchmark": "benchmarks.tapvid.KubricBenchmark",
        "benchmarks.local_matchers.LocalMatcher": "benchmarks.baselines.LocalMatcher",
        "benchmarks.peers.cotracker.CoTrackerSettings": "benchmarks.peer_nets.CoTrackerSettings",
        "benchmarks.peers.cotracker.cotracker": "benchmarks.peer_nets.cotracker",
        "benchmarks.peers.lightglue.aliked_lightglue": "benchmarks.peer_nets.aliked_lightglue",
        "benchmarks.peers.xfeat.xfeat": "benchmarks.peer_nets.xfeat",
        "benchmarks.plane_views.Change": "benchmarks.photo_homographies.Change",
        "benchmarks.plane_views.Light": "benchmarks.photo_homographies.Light",
        "benchmarks.pose_protocol.Conditions": "benchmarks.pose.Conditions",
        "benchmarks.pose_protocol.PoseProtocol": "benchmarks.pose.PoseProtocol",
        "benchmarks.protocol.Contestant": "benchmarks.protocol.NamedMethod",
        "benchmarks.resizing.Resize": "benchmarks.matching.Resize",
        "benchmarks.sift.sift": "benchmarks.baselines.sift",
        "benchmarks.synthetic_pose.SyntheticPose": "benchmarks.synthetic.SyntheticPose",
        "benchmarks.synthetic_val.SyntheticValBenchmark": "benchmarks.synthetic.SyntheticValBenchmark",
        "commands.boosters.LoadedBooster": "benchmarks.methods.LoadedBooster",
        "commands.extractors.xfeat": "commands.boost.xfeat",
        "commands.methods.LoadedBooster": "benchmarks.methods.LoadedBooster",
        "commands.methods.RetrackerMatcher": "benchmarks.methods.RetrackerMatcher",
        "commands.methods.RetrackerTracker": "benchmarks.methods.RetrackerTracker",
        "commands.methods.pose_validation": "benchmarks.methods.pose_validation",
        "commands.pose_scores.pose_validation": "benchmarks.methods.pose_validation",
        "data.crop.Crop": "data.augment.Crop",
        "data.datasets.k_epic.KEpic": "data.datasets.kubric.KEpic",
        "data.datasets.megadepth_d2net.MegaDepthD2Net": "data.datasets.megadepth.MegaDepthD2Net",
        "data.datasets.movi.Movi": "data.datasets.tracks_folder.Movi",
        "data.datasets.pseudo_labels.PseudoLabels": "data.datasets.tracks_folder.PseudoLabels",
        "data.datasets.scannetpp.ScanNetPP": "data.datasets.megadepth.ScanNetPP",
        "data.datasets.synthetic_posed.SyntheticPosed": "data.datasets.synthetic.SyntheticPosed",
        "data.datasets.warped_images.WarpedImages": "data.warped_images.WarpedImages",
        "data.erase.Erase": "data.appearance.Erase",
        "data.feature_files.FeatureFiles": "data.keypoint_pairs.FeatureFiles",
        "data.feature_module.FeatureDataModule": "data.datamodule.FeatureDataModule",
        "data.feature_pairs.OnTheFly": "data.keypoint_pairs.OnTheFly",
        "data.feature_views.PosedViews": "data.keypoint_pairs.PosedViews",
        "data.feature_views.WarpedViews": "data.keypoint_pairs.WarpedViews",
        "data.features.FeatureFiles": "data.keypoint_pairs.FeatureFiles",
        "data.features.OnTheFly": "data.keypoint_pairs.OnTheFly",
        "data.features.Orb": "data.keypoint_pairs.Orb",
        "data.features.PosedViews": "data.keypoint_pairs.PosedViews",
        "data.features.Sift": "data.keypoint_pairs.Sift",
        "data.features.WarpedViews": "data.keypoint_pairs.WarpedViews",
        "data.local_features.Orb": "data.keypoint_pairs.Orb",
        "data.local_features.Sift": "data.keypoint_pairs.Sift",
        "data.picture_warps.Warping": "data.warped_images.Warping",
        "data.pictures.Photographs": "data.warped_images.Photographs",
        "data.pictures.PictureFolder": "data.warped_images.PictureFolder",
        "data.pictures.WarpedImages": "data.warped_images.WarpedImages",
        "data.pictures.Warping": "data.warped_images.Warping",
        "data.points.ChoosePoints": "data.augment.ChoosePoints",
        "data.scene_info.IndexFiles": "data.datasets.megadepth.IndexFiles",
        "data.sources.Pairing": "data.stream.Pairing",
        "data.sources.Window": "data.stream.Window",
        "data.synthetic.validation.SyntheticVal": "data.datasets.synthetic.SyntheticVal",
        "launch.same_code.SameCode": "launch.group.SameCode",
        "legacy.lookout.net.Lookout": "stages.lookout.net.Lookout",
        "legacy.lookout.training.LookoutFit": "training.parts.lookout.LookoutFit",
        "legacy.lookout.training.lookout_loss": "training.parts.lookout.lookout_loss",
        "losses.anchors.anchor_focal": "losses.tracking.anchor_focal",
        "losses.coarse.coarse_focal": "losses.tracking.coarse_focal",
        "losses.confidence.confidence_bce": "losses.tracking.confidence_bce",
        "losses.dense.anchor_focal": "losses.tracking.anchor_focal",
        "losses.dense.dense_flow": "losses.tracking.dense_flow",
        "losses.occlusion.occlusion_bce": "losses.tracking.occlusion_bce",
        "losses.position.refined_huber": "losses.tracking.refined_huber",
        "losses.taught.where_exact": "losses.tracking.where_exact",
        "models.choice.Choice": "models.network.Choice",
        "models.lookout.Lookout": "stages.lookout.net.Lookout",
        "models.spotter.Spotter": "stages.small_objects.spotter.Spotter",
        "models.steerer.Steerer": "stages.turning.steerer.Steerer",
        "models.tracker.Choice": "models.network.Choice",
        "models.tracker.ReTracker": "stages.tracker.ReTracker",
        "models.verifier.Verifier": "stages.verifier.net.Verifier",
        "stages.redetection.gate.Gate": "stages.returns.gate.Gate",
        "training.guard.NonFiniteGuard": "training.module.NonFiniteGuard",
        "training.held_out.HeldOutLabels": "training.validation.HeldOutLabels",
        "training.match_pictures.MatchPictures": "training.image_logging.MatchPictures",
        "training.meters.Throughput": "training.throughput.Throughput",
        "training.patient_logger.PatientLogger": "training.callbacks.PatientLogger",
        "training.pictures.MatchPictures": "training.image_logging.MatchPictures",
        "training.pictures.Pictures": "training.image_logging.Pictures",
        "training.progress.ProgressBar": "training.callbacks.ProgressBar",
        "training.schedule.cosine": "training.optimisation.cosine",
        "training.schedule.exponential": "training.optimisation.exponential",
        "training.schedule.onecycle": "training.optimisation.onecycle",
        "training.soap.SOAP": "training.optimisation.SOAP",
        "training.trace.StreamTrace": "training.callbacks.StreamTrace",
        "training.watchdog.Watchdog": "training.callbacks.Watchdog",
    }
)
# Rows of that table whose earlier path is in the names of stored folders, through a hash.
HASHED_TARGETS = ("legacy.lookout.net.Lookout", "stages.redetection.gate.Gate")


def current_target(target: str) -> str:
    """The present path of what a ``_target_`` names."""
    moved = MOVED_TARGETS.get(target.removeprefix(PACKAGE)) if target.startswith(PACKAGE) else None
    return PACKAGE + moved if moved else target


def with_hashed_targets(text: str) -> str:
    """A configuration's text as it is hashed: a net that has moved must not make it another one."""
    for path in HASHED_TARGETS:
        text = text.replace(PACKAGE + MOVED_TARGETS[path], PACKAGE + path)
    return text


def with_current_targets(config: Any) -> Any:
    """A copy of nested mappings and lists in which every ``_target_`` has its present path."""
    if isinstance(config, list):
        return [with_current_targets(part) for part in config]
    if not isinstance(config, Mapping):
        return config
    parts = {key: with_current_targets(part) for key, part in config.items()}
    target = parts.get("_target_")
    return parts | {"_target_": current_target(target)} if isinstance(target, str) else parts
