import numpy as np
import pytest

from retracker.metrics.tapvid import THRESHOLDS, compute_tapvid_metrics


def golden_clip():
    time = np.arange(6.0)
    truth = np.array([[10.5 + 4 * time, 20.5 + 0 * time], [100 + 0 * time, 50 + time]]).swapaxes(1, 2)
    off_x, off_y = [[0, 0.5, 1, 3, 0, 0], [9, 0, 2, 1.5, 0, 0]], [[0, 0.5, 0, 0, 0, 3], [9, 0, 0, 0, 17, 0]]
    hidden = np.array([[0, 0, 0, 1, 1, 0], [1, 0, 0, 0, 0, 1]], dtype=bool)
    said_hidden = np.array([[0, 0, 0, 1, 0, 0], [0, 0, 0, 0, 1, 0]], dtype=bool)
    queries = np.array([[0, 20.5, 10.5], [1, 51, 100]])
    return [x[None] for x in (queries, hidden, truth, said_hidden, truth + np.dstack([off_x, off_y]))]


@pytest.mark.parametrize(
    ("mode", "occlusion_accuracy", "jaccard"),
    [("first", 2 / 3, [1 / 12, 0.3, *[0.625] * 3]), ("strided", 0.6, [1 / 13, 3 / 11, *[5 / 9] * 3])],
)
def test_a_clip_scores_as_computed_by_hand(mode, occlusion_accuracy, jaccard):
    expected = {"average_pts_within_thresh": 19 / 30, "average_jaccard": np.mean(jaccard)}
    for t, within, share in zip(THRESHOLDS, [1 / 6, 0.5, *[5 / 6] * 3], jaccard, strict=True):
        expected |= {f"pts_within_{t}": within, f"jaccard_{t}": share}
    arrays = golden_clip()
    unknown = np.where(arrays[1][..., None], np.nan, arrays[2])  # positions of hidden points do not matter
    for truth in (arrays[2], unknown):
        metrics = compute_tapvid_metrics(*arrays[:2], truth, *arrays[3:], mode)
        found = {name: value.item() for name, value in metrics.items()}
        assert found == pytest.approx(expected | {"occlusion_accuracy": occlusion_accuracy}, abs=1e-12)


@pytest.mark.parametrize("mode", ["first", "strided"])
def test_clips_of_a_batch_and_single_tracks_score_as_they_do_alone(mode):
    rng = np.random.default_rng(0)
    truth, (hidden, said_hidden) = rng.uniform(0, 256, (3, 5, 7, 2)), rng.random((2, 3, 5, 7)) < 0.3
    queries = np.concatenate([rng.integers(0, 7, (3, 5, 1)), truth[:, :, 0]], -1)
    arrays = [queries, hidden, truth, said_hidden, truth + rng.normal(0, 4, truth.shape)]
    for part, trackwise in ((np.s_[0:1], False), (np.s_[2:3], False), (np.s_[:, 2:3], True)):
        together = compute_tapvid_metrics(*arrays, mode, get_trackwise_metrics=trackwise)
        for name, alone in compute_tapvid_metrics(*[x[part] for x in arrays], mode).items():
            np.testing.assert_array_equal(together[name][part].ravel(), alone)


@pytest.mark.parametrize(
    ("which", "change", "message"),
    [
        (0, lambda x: x[..., :2], "query_points: expected shape"),
        (0, lambda x: x + 5, "do not fit a video of 6 frames"),
        (1, lambda x: x[:, :1], "gt_occluded: expected shape"),
        (2, lambda x: x[0], "gt_tracks: expected shape"),
        (3, lambda x: x * 0.5, "pred_occluded: expected True or False"),
        (4, lambda x: x * np.nan, "pred_tracks: position of clip 0"),
        (5, lambda _: "last", "first, strided"),
    ],
)
def test_wrong_input_is_refused_in_one_sentence(which, change, message):
    arrays = [*golden_clip(), "first"]
    arrays[which] = change(arrays[which])
    with pytest.raises(ValueError, match=message):
        compute_tapvid_metrics(*arrays)
