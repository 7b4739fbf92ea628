"""A mistake in a call is named in one sentence."""

from math import inf, nan

import pytest
import torch

from retracker import CoTrackerOnlinePredictor, Dense, Grid, Mask, match, track, verify
from retracker.tracking.queries import parse_queries

FIRST = {"is_first_step": True}
POINTS = torch.rand(20, 2)
CAMERA = (500.0, 510.0, 320.0, 240.0)
TRACK = {  # message: queries, options
    r"query 1 at \(70, 3\) lies outside the frame of 64 x 64 px": ([[0, 1, 1], [0, 70, 3]], {}),
    "query 1 is in frame 6, after the end: the video has 6 frames": ([[0, 1, 1], [6, 3, 3]], {}),
    "query 0: expected a whole frame number from 0 to 2147483647, got -1": ([[-1, 3, 3]], {}),
    "query 0: expected a whole frame number .* got nan": ([[nan, 3, 3]], {}),
    r"query 0 at \(3, inf\): expected finite": ([[0, 3, inf]], {}),
    r"shape \(N, 3\)": ([[1.0, 2.0]], {}),
    "at least 1 point a side": (Grid(0), {}),
    "query 0 is in frame 6, after the end": (Grid(2, frame=6), {}),
    "spacing of at least 1 px": (Dense(0), {}),
    "mask of the frame's 64 x 64 px, got 4 x 4 px": (Mask(torch.ones(4, 4).bool()), {}),
    "mask holds none of the points": (Mask(torch.zeros(64, 64).bool()), {}),
    "points_per_chunk: expected a positive number": (Grid(2), {"points_per_chunk": 0}),
    "image_size: expected a number of px above 0, got -5": (Grid(2), {"image_size": -5}),
    "visible_threshold: expected a number from 0 to 1, got 1.5": (Grid(2), {"visible_threshold": 1.5}),
    "visible_threshold: expected a number from 0 to 1, got nan": (Grid(2), {"visible_threshold": nan}),
}
MATCH = {
    "round_trip_px: expected a number": {"round_trip_px": nan},
    "num: expected a positive": {"num": 0},
    "expected a grid": {"grid": 0},
    "corners: expected a positive number, got 0": {"corners": 0},
    r"query 0 at \(65, 2\) lies outside": {"points": [[65.0, 2.0]]},
    r"points of shape \(N, 2\)": {"points": [1.0, 2.0]},
    "match_threshold: expected a number from 0 to 1, got -0.1": {"match_threshold": -0.1},
}
PREDICT = {
    "expected a first step with 1 videos before, it had 0": {},
    "queries or a grid_size of at least 1": FIRST | {"grid_size": 0},
    r"shape \(1, N, 3\) = \(t, x, y\), got \(2, 5, 3\)": FIRST | {"queries": torch.zeros(2, 5, 3)},
    r"query 0 at \(nan, 1\): expected finite": FIRST | {"queries": torch.tensor([[[0.0, nan, 1.0]]])},
}
VERIFY = {
    "geometry: expected one of homography, fundamental, essential, got 'affine'": {"kind": "affine"},
    "solver: expected one of magsac, ransac, poselib, got 'lmeds'": {"solver": "lmeds"},
    "threshold: expected a positive number of px, got 0": {"threshold_px": 0.0},
    "threshold: expected a positive number of px, got nan": {"threshold_px": nan},
    "needs the cameras of both images": {"kind": "essential"},
    "camera: expected fx,fy,cx,cy": {"kind": "essential", "cameras": (CAMERA, (0.0, 1.0, 2.0, 2.0))},
}


CALLS = {
    "track": (TRACK, lambda net, video, given: track(net, video, given[0], **given[1])),
    "match": (MATCH, lambda net, video, given: match(net, video[0], video[3], **given)),
    "predict": (
        PREDICT,
        lambda net, video, x: CoTrackerOnlinePredictor(net)(video[None].float(), **x),
    ),
    "verify": (VERIFY, lambda _, __, given: verify(POINTS, POINTS, **({"kind": "homography"} | given))),
}


@pytest.mark.parametrize("name", CALLS)
def test_a_mistake_is_named(model, sample, name):
    messages, call = CALLS[name]
    for message, given in messages.items():
        with pytest.raises(ValueError, match=message):
            call(model, sample.video, given)


def test_queries_that_run_from_0_to_1_are_refused():
    shares = [[0, 0.2, 0.7], [3, 1.0, 0.0]]
    with pytest.raises(ValueError, match="from 0 to 1; multiply x by the width, 64, and y by the height, 48"):
        parse_queries(shares, (48, 64))
    for pixels in (shares[:1], [*shares, [0, 1.5, 0.5]], [[0, 0.5, 0.5], [4, 0.5, 0.5]]):
        assert len(parse_queries(pixels, (48, 64)).xy) == len(pixels)
