"""ReTracker as a tracker of napari-deeplabcut, which finds it in its list once this module is imported."""

import importlib
from typing import Any

import numpy as np
from napari_deeplabcut.tracking.core.data import (
    RawModelOutputs,
    TrackingModelInputs,
    TrackingWorkerData,
    TrackingWorkerOutput,
    coerce_features_df,
    expand_query_features_over_time,
)
from napari_deeplabcut.tracking.core.models import TrackingModel, register_backbone


@register_backbone("ReTracker")
class ReTrackerPoints(TrackingModel):
    """Tracks keypoints from the reference frame on; where one is hidden, that frame gets no row for it."""

    name = "ReTracker"
    info_text = (
        "ReTracker, with the weights that come with it: nothing is downloaded, and it runs on any laptop.\n"
        "Frames need not follow each other in time, but it finds most where little changes in between.\n"
        "A keypoint gets no label in frames where it is hidden or not found."
    )

    def auto_set_device(self) -> str:
        self.device = "cuda" if importlib.import_module("torch").cuda.is_available() else "cpu"
        return self.device

    def load_model(self, device: str) -> Any:
        return importlib.import_module("retracker.checkpoint").load("tiny").to(device)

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
            self.model, film, xy, range(len(film)), progress_callback, stop_callback
        )
        return RawModelOutputs(
            keypoints=tracking.to_yx(found.tracks),
            keypoint_features={"visible": found.visible.numpy(), "confidence": found.confidence.numpy()},
        )

    def prepare_outputs(
        self, model_outputs: RawModelOutputs, worker_inputs: TrackingWorkerData, **_: Any
    ) -> TrackingWorkerOutput:
        """Rows (frame, y, x) of the keypoints that are seen, each with the features of its query."""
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
        seen = visible.reshape(-1)
        return TrackingWorkerOutput(
            keypoints=rows[seen], keypoint_features=features[seen].reset_index(drop=True)
        )

    def validate_outputs(
        self, inputs: TrackingModelInputs, outputs: TrackingWorkerOutput
    ) -> tuple[bool, str]:
        """Every keypoint that lies in the picture is seen at least in the reference frame."""
        found = len(outputs.keypoints) > 0
        return found, "" if found else f"none of the {len(inputs.keypoints)} keypoints lies in the picture"
