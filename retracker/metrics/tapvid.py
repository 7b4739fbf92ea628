"""The TAP-Vid metrics: a drop-in replacement for the official function that also handles batches."""

from collections.abc import Mapping

import numpy as np

THRESHOLDS = (1, 2, 4, 8, 16)  # px at 256 x 256


def compute_tapvid_metrics(
    query_points: np.ndarray,
    gt_occluded: np.ndarray,
    gt_tracks: np.ndarray,
    pred_occluded: np.ndarray,
    pred_tracks: np.ndarray,
    query_mode: str,
    get_trackwise_metrics: bool = False,
) -> Mapping[str, np.ndarray]:
    """Score predicted tracks; argument order, shapes and result keys are those of the official function.

    Args:
        query_points: (B, N, 3) queries (t, y, x).
        gt_occluded: (B, N, T) True where the point is hidden.
        gt_tracks: (B, N, T, 2) true positions (x, y) in raster pixels of a 256 x 256 frame.
        pred_occluded: (B, N, T) the predicted occlusion.
        pred_tracks: (B, N, T, 2) predicted positions, in the same pixels.
        query_mode: "first" counts frames after the query frame, "strided" all frames but the query frame.
        get_trackwise_metrics: reduce over time only.

    Returns:
        One array of shape (B,), or (B, N) track-wise, for each of occlusion_accuracy,
        pts_within_{1,2,4,8,16}, jaccard_{1,2,4,8,16}, average_jaccard and average_pts_within_thresh.
        Where nothing counts the value is NaN.

    Raises:
        ValueError: shapes disagree, a query frame lies outside the video, occlusion is not binary, the mode
            is unknown, or a position that counts is not finite.
    """
    _check_shapes(query_points, gt_occluded, gt_tracks, pred_occluded, pred_tracks)
    visible, pred_visible = ~_binary(gt_occluded, "gt_occluded"), ~_binary(pred_occluded, "pred_occluded")
    counts = _counted_frames(query_points, gt_tracks.shape[2], query_mode)
    for name, tracks in (("gt_tracks", gt_tracks), ("pred_tracks", pred_tracks)):
        bad = np.argwhere(counts & visible & ~np.isfinite(tracks).all(-1))
        if len(bad):
            clip, point, frame = bad[0]
            raise ValueError(f"{name}: position of clip {clip}, point {point}, frame {frame} is not finite")

    def share(hits: np.ndarray, total: np.ndarray) -> np.ndarray:
        axes = (2,) if get_trackwise_metrics else (1, 2)
        with np.errstate(invalid="ignore", divide="ignore"):  # 0 / 0 is NaN by the protocol
            return hits.sum(axes) / total.sum(axes)

    metrics = {"occlusion_accuracy": share((pred_visible == visible) & counts, counts)}
    squared = np.square(pred_tracks - gt_tracks).sum(-1)
    for threshold in THRESHOLDS:
        within = squared < threshold**2
        false_positive = pred_visible & ~(visible & within) & counts
        metrics[f"pts_within_{threshold}"] = share(within & visible & counts, visible & counts)
        # Not a mask: a visible point found too far away counts as a miss and as a false positive.
        wanted = (visible & counts).astype(np.int64) + false_positive
        metrics[f"jaccard_{threshold}"] = share(within & visible & pred_visible & counts, wanted)
    for name, parts in (("average_jaccard", "jaccard"), ("average_pts_within_thresh", "pts_within")):
        metrics[name] = np.mean(np.stack([metrics[f"{parts}_{t}"] for t in THRESHOLDS], axis=-1), axis=-1)
    return metrics


def _counted_frames(query_points: np.ndarray, num_frames: int, query_mode: str) -> np.ndarray:
    """Which (B, N, T) entries are scored; the query frame never is."""
    if query_mode not in ("first", "strided"):
        raise ValueError(f"unknown query mode {query_mode!r}: expected one of first, strided")
    start = np.round(query_points[..., 0]).astype(np.int64)[..., None]
    if start.size and not (0 <= start.min() and start.max() < num_frames):
        raise ValueError(
            f"query frames {start.min()}..{start.max()} do not fit a video of {num_frames} frames"
        )
    frame = np.arange(num_frames)
    return frame > start if query_mode == "first" else frame != start


def _check_shapes(query_points, gt_occluded, gt_tracks, pred_occluded, pred_tracks) -> None:
    if gt_tracks.ndim != 4 or gt_tracks.shape[-1] != 2:
        raise ValueError(f"gt_tracks: expected shape (B, N, T, 2), got {gt_tracks.shape}")
    expected = {
        "query_points": (query_points, (*gt_tracks.shape[:2], 3)),
        "gt_occluded": (gt_occluded, gt_tracks.shape[:3]),
        "pred_occluded": (pred_occluded, gt_tracks.shape[:3]),
        "pred_tracks": (pred_tracks, gt_tracks.shape),
    }
    for name, (array, shape) in expected.items():
        if array.shape != shape:
            raise ValueError(f"{name}: expected shape {shape} to go with gt_tracks, got {array.shape}")
    if not np.isfinite(query_points).all():
        raise ValueError("query_points: expected finite (t, y, x), got NaN or infinity")


def _binary(occluded: np.ndarray, name: str) -> np.ndarray:
    if occluded.dtype != bool and not np.isin(occluded, (0, 1)).all():
        raise ValueError(
            f"{name}: expected True or False, got values like {occluded.flat[0]!r}; threshold first"
        )
    return occluded.astype(bool)
