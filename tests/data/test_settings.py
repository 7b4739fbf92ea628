"""Settings that make no sense are refused when a data set, a transform or the stream is built."""

import pytest
from walls import Walls

from retracker.data import appearance, augment, keypoint_pairs, stream, warped_images
from retracker.data.cache import DiskCache
from retracker.data.datasets.synthetic import Synthetic, SyntheticPosed, SyntheticVal
from retracker.data.sprites import Sprites

SOURCES = {"two": stream.ClipSource(Synthetic(1, "easy", 2, 2, 32, 0))}
MISTAKES = [  # what the message says; "." is an empty folder
    ("height and width", lambda: augment.Crop([64], [1, 2], 0, 0, 0, 0, 0)),
    ("lowest and the highest", lambda: augment.Crop([64, 64], [2, 1], 0, 0, 0, 0, 0)),
    ("num_points", lambda: augment.ChoosePoints(0, 1, 1, 1, 0, 0)),
    ("sigma", lambda: appearance.Blur(0.5, sigma=[-1, 2])),
    ("quality .* at most 100", lambda: appearance.Compress(0.5, quality=[50, 300])),
    ("at least 1", lambda: appearance.Erase(0.5, most=0, side=[0, 1], lasting=3)),
    ("limit_gb", lambda: DiskCache(".", limit_gb=-1)),
    ("limit_gb", lambda: DiskCache(".", limit_gb=float("nan"))),
    ("limit_gb", lambda: DiskCache(".", limit_gb=float("inf"))),
    ("tow", lambda: stream.TrainingStream(SOURCES, {"tow": 1.0}, None, 0, 1, None)),
    ("not all 0", lambda: stream.TrainingStream(SOURCES, {"two": 0.0}, None, 0, 1, None)),
    ("distinct .* at least 1, got 1 and 0", lambda: stream.TrainingStream(SOURCES, {}, None, 0, 1, 0)),
    ("window", lambda: stream.Window(num_frames=0, strides=[1], scene_balance=0)),
    ("window", lambda: stream.Window(num_frames=4, strides=[], scene_balance=0)),
    ("pairing", lambda: stream.Pairing(num_points=0, negative_share=0, dense=True, scene_balance=0)),
    ("pairing", lambda: stream.Pairing(num_points=8, negative_share=1.5, dense=True, scene_balance=0)),
    ("synthetic difficulty", lambda: Synthetic(1, "brutal", 2, 2, 32, 0)),
    ("synthetic clips need positive sizes", lambda: Synthetic(1, "easy", 0, 2, 32, 0)),
    ("synthetic clips need .* stride", lambda: Synthetic(1, "easy", 2, 2, 32, 0, frame_stride=0.0)),
    ("synthetic shaded", lambda: Synthetic(1, "easy", 2, 2, 32, 0, shaded=float("nan"))),
    ("synthetic dataset needs a length", lambda: Synthetic(0, "easy", 2, 2, 32, 0)),
    ("synthetic_val has the groups", lambda: SyntheticVal(["brutal"], quick=True)),
    ("posed pairs need a length", lambda: SyntheticPosed(0, "easy", 64, 0)),
    ("posed pairs .* 'impossible'", lambda: SyntheticPosed(3, "impossible", 64, 0)),
    ("tilt", lambda: warped_images.Warping(zoom=1, turn=0, scale=0, stretch=0, shift=0, tilt=0.5, bend=0)),
    (r"^\.: has no image", lambda: warped_images.PictureFolder(".")),
    (
        r"^\.: has no image",
        lambda: warped_images.WarpedImages(".", 1, 2, 1, 8, 0, None, None, dense_flow=False),
    ),
    ("2 frames", lambda: warped_images.WarpedImages(".", 1, 1, 1, 8, 0, None, None, dense_flow=False)),
    ("2 frames", lambda: Sprites(None, 1, num_frames=1, num_points=1, size=64, pace=[1, 2], seed=0)),
    ("pace", lambda: Sprites(None, 1, num_frames=2, num_points=1, size=64, pace=[2, 1], seed=0)),
    ("num_stills", lambda: Sprites(None, 1, 2, num_points=1, size=64, pace=[1, 2], seed=0, num_stills=0)),
    ("no image", lambda: Sprites(".", 1, num_frames=2, num_points=1, size=64, pace=[1, 2], seed=0)),
    ("size: expected", lambda: keypoint_pairs.WarpedViews(None, size=0, warping=None, looks=None)),
    ("expected crop", lambda: keypoint_pairs.PosedViews(Walls("a"), crop=0, tolerance=0.05, scene_balance=0)),
    ("expected a suffix", lambda: keypoint_pairs.FeatureFiles("superpoint.h5", 10, 0)),
    ("min_known must be at least 1", lambda: keypoint_pairs.FeatureSource(None, None, min_known=0)),
    ("max_keypoints must be at least 1", lambda: keypoint_pairs.Sift(0)),
]


@pytest.mark.parametrize(("words", "build"), MISTAKES)
def test_a_setting_that_makes_no_sense_is_named(words, build, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    with pytest.raises(ValueError, match=words):
        build()
