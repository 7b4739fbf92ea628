"""ReTracker as a tracker of napari-deeplabcut, which finds it in its list once this module is imported."""

import importlib
from typing import Any

import numpy as np
from napari.utils.notifications import show_info
from napari_deeplabcut.tracking.core.data import (
    RawModelOutputs,
    TrackingModelInputs,
    TrackingWorkerData,
    TrackingWorkerOutput,
    coerce_features_df,
    expand_query_features_over_time,
)
from napari_deeplabcut.tracking.core.models import TrackingModel, register_backbone

from retracker.media.labels.formats.napari import to_likelihood
from retracker.napari.confidence import CHECK, THRESHOLD

THRESHOLD_MENU = "Plugins > ReTracker > Confidence threshold"


@register_backbone("ReTracker")
class ReTrackerPoints(TrackingModel):
    """Tracks keypoints from the reference frame on; where one is hidden or unsure, it gets no row."""

    name = "ReTracker"
    weights = "tiny"
    info_text = (
        "ReTracker, with the weights that come with it: nothing is downloaded, and it runs on any laptop.\n"
        "Frames need not follow each other in time, but it finds most where little changes in between.\n"
        "Each track is checked by tracking it back, which finds most changes to another paw or animal.\n"
        "A keypoint gets no label in frames where it is hidden, or less confident than you set in\n"
        f"{THRESHOLD_MENU}."
    )

    def auto_set_device(self) -> str:
        self.device = importlib.import_module("retracker.devices").best_device()
        return self.device

    def load_model(self, device: str) -> Any:
        return importlib.import_module("retracker.checkpoint").load(self.weights).to(device)

    def prepare_inputs(self, cfg: TrackingWorkerData, **_: Any) -> TrackingModelInputs:
        """The reference frame is the first of ``cfg.video``, also when tracking backward."""
        keypoints = np.asarray(cfg.keypoints, dtype=float)
        return TrackingModelInputs(video=cfg.video, keypoints=keypoints, metadata={})

    def run(
        self, inputs: TrackingModelInputs, progress_callback: Any, stop_callback: Any, **_: Any
    ) -> RawModelOutputs:
        # Imported on use: it loads torch, and this module is imported also for those who only look at films.
        from retracker.napari import tracking  # noqa: PLC0415

        film, xy = tracking.LayerFrames(inputs.video), tracking.to_xy(inputs.keypoints)
        found = tracking.track_points(
            self.model, film, xy, range(len(film)), progress_callback, stop_callback, check=bool(CHECK.value)
        )
        yx = tracking.to_yx(found.tracks)
        yx[:1] = inputs.keypoints[:, 1:]  # to the bit: else merging reports a conflict with each label
        return RawModelOutputs(
            keypoints=yx,
            keypoint_features={"visible": found.visible.numpy(), "confidence": found.confidence.numpy()},
        )

    def prepare_outputs(
        self, model_outputs: RawModelOutputs, worker_inputs: TrackingWorkerData, **_: Any
    ) -> TrackingWorkerOutput:
        """Rows (frame, y, x) of the confident keypoints, each with the features of its query."""
        start, end = worker_inputs.keypoint_range
        frames = np.arange(start, end)
        order = slice(None, None, -1 if worker_inputs.backward_tracking else 1)
        yx = model_outputs.keypoints[order]
        visible, confidence = (
            model_outputs.keypoint_features[name][order] for name in ("visible", "confidence")
        )
        features = expand_query_features_over_time(
            coerce_features_df(worker_inputs.keypoint_features),
            frame_ids=frames,
            visibility=visible,
            tracker_name=self.name,
        )
        features["tracking_confidence"] = confidence.reshape(-1)
        rows = np.column_stack([np.repeat(frames, yx.shape[1]), yx.reshape(-1, 2)])
        given = rows[:, 0] == frames[order][0]
        likelihood = to_likelihood(confidence.reshape(-1), rows[:, 1:])
        features["likelihood"] = np.where(given, features.get("likelihood", 1.0), likelihood)
        kept = visible.reshape(-1) & (given | (confidence.reshape(-1) >= THRESHOLD.value))
        show_info(
            f"Confidence {THRESHOLD.value:g} or more: kept {kept.sum()} of {len(kept)} keypoints. "
            f"Change the threshold in {THRESHOLD_MENU}."
        )
        return TrackingWorkerOutput(
            keypoints=rows[kept], keypoint_features=features[kept].reset_index(drop=True)
        )

    def validate_outputs(
        self, inputs: TrackingModelInputs, outputs: TrackingWorkerOutput
    ) -> tuple[bool, str]:
        """Every keypoint that lies in the picture is seen at least in the reference frame."""
        found = len(outputs.keypoints) > 0
        return found, "" if found else f"none of the {len(inputs.keypoints)} keypoints lies in the image"


@register_backbone("ReTracker with DINOv2")
class ReTrackerDinoPoints(ReTrackerPoints):
    """The same with the weights ``dino``."""

    name = "ReTracker with DINOv2"
    weights = "dino"
    info_text = (
        "As ReTracker, but it also goes by what DINOv2 sees, which is downloaded at its first use (88 MB).\n"
        "Without a GPU it is about five times slower."
    )
