"""The terms of the tracking loss by hand-computed rows, their gradients, and their weights."""

from dataclasses import replace
from functools import partial
from math import log

import pytest
import torch

from retracker.losses.tracking import (
    TrackingLoss,
    anchor_focal,
    anchor_grid,
    clip_mean,
    coarse_focal,
    confidence_bce,
    dense_flow,
    focal,
    follow_flow,
    occlusion_bce,
    refined_huber,
    where_exact,
)
from retracker.types import DenseFlow, Estimate, FramePrediction, Grid, Prediction, Queries, VideoSample

CLASSES = 17  # of a 4 x 4 grid
HUBER = {"decay": 0.5, "beta": 1.0, "occluded_weight": 0.2, "max_error": 64.0, "margin": 0.25}


def truth(clips=1, points=2, size=256, xy=(100.0, 60.0)):
    """Three frames; points lie still at ``xy``, visible, and are born in frame 0."""
    shape = (clips, 3, points)
    tracks, known = torch.tensor(xy).expand(*shape, 2).clone(), torch.ones(shape, dtype=torch.bool)
    return VideoSample(
        video=torch.zeros(clips, 3, 3, size, size, dtype=torch.uint8),
        queries=Queries(xy=tracks[:, 0].clone(), frame=torch.zeros(clips, points, dtype=torch.long)),
        tracks=tracks,
        visible=known.clone(),
        labelled=known.clone(),
        located=known.clone(),
        name=tuple(f"test/{i}" for i in range(clips)),
    )


def predicted(sample, offsets=(0.0,), logit=0.0, cells=None, levels=None, **extra):
    """Refined estimates lie ``offsets`` px to the right of the truth, the coarse one on it."""
    frames, size = [], sample.video.shape[-1]
    for t in range(3):
        xy, logits = sample.tracks[:, t], torch.full_like(sample.tracks[:, t, :, 0], logit)
        estimates = [
            Estimate(xy=(xy + torch.tensor([x, 0.0])).requires_grad_(), certainty=logits, occlusion=logits)
            for x in (0.0, *offsets)
        ]
        frames.append(
            FramePrediction(
                xy=estimates[-1].xy,
                visible=sample.visible[:, t],
                confidence=logits.sigmoid(),
                supervised=sample.queries.frame < t,
                cells=torch.zeros(*xy.shape[:2], CLASSES) if cells is None else cells,
                grid=Grid(rows=4, columns=4, stride=size / 4, offset=size / 8),
                coarse=estimates[0],
                refined=tuple(estimates[1:]),
                levels=levels or tuple(range(len(offsets))),
                **extra,
            )
        )
    return Prediction(
        tracks=sample.tracks, visible=sample.visible, confidence=sample.tracks[..., 0], frames=tuple(frames)
    )


def test_the_mean_is_per_clip_then_over_clips_and_nothing_adds_zero():
    values = torch.tensor([[1.0, 3.0, 100.0], [10.0, 7.0, 7.0], [torch.inf] * 3], requires_grad=True)
    counted = torch.tensor([[True, True, False], [True, False, False], [False] * 3])
    mean = clip_mean(values, counted)
    mean.backward()
    assert mean == (2.0 + 10.0 + 0.0) / 3 and values.grad.isfinite().all()


def test_two_processes_average_to_what_one_process_computes():
    sample = truth(clips=2)
    sample.visible[0, 1:, 0] = False
    both = refined_huber(predicted(sample, (3.0, 1.0)), sample, **HUBER)
    halves = [sample.map(lambda x, i=i: x[i : i + 1]) for i in range(2)]
    apart = [refined_huber(predicted(half, (3.0, 1.0)), half, **HUBER) for half in halves]
    torch.testing.assert_close(both, (apart[0] + apart[1]) / 2)


def test_focal_loss_is_cross_entropy_times_a_power_of_what_is_wrong():
    logits = torch.tensor([[0.0, log(3.0)]])  # p = 1/4, 3/4
    torch.testing.assert_close(focal(logits, torch.tensor([1]), gamma=2.0)[0], torch.tensor(-log(0.75) / 16))
    torch.testing.assert_close(focal(logits, torch.tensor([0]), gamma=0.0)[0], torch.tensor(-log(0.25)))


def test_coarse_matching_averages_visible_and_hidden_points_apart():
    sample, cells = truth(points=4), torch.zeros(1, 4, CLASSES)
    sample.visible[0, :, 0] = False
    cells[:, 0, -1] = 30.0  # the hidden one is right, and surely so
    loss = coarse_focal(predicted(sample, cells=cells), sample, gamma=0.0, negative_weight=1.0)
    torch.testing.assert_close(loss, torch.tensor(log(CLASSES)))
    sample = replace(sample, labelled=torch.zeros_like(sample.labelled))
    assert coarse_focal(predicted(sample, cells=cells), sample, gamma=2.0, negative_weight=1.0) == 0


@pytest.mark.parametrize(("visible", "target"), [(True, 0 * 4 + 1), (False, CLASSES - 1)])
def test_each_point_trains_its_cell_or_the_dustbin(visible, target):
    sample, cells = truth(points=3), torch.zeros(1, 3, CLASSES, requires_grad=True)
    sample.visible[:] = visible
    coarse_focal(predicted(sample, cells=cells), sample, gamma=2.0, negative_weight=1.0).backward()
    assert (cells.grad < 0).nonzero()[:, 2].tolist() == [target] * 3


@pytest.mark.parametrize(
    ("offsets", "levels", "expected"),
    [
        (
            (5.0, 3.5, 1.5),
            (0, 1, 1),
            (0.5 * 4.5 + 3.0 + 1.0) / 2.5,
        ),  # beyond beta |e| - 0.5; weights 0.5, 1, 1
        ((0.5,), None, 0.125),
        ((70.0,), None, 0.0),  # for the coarse matcher to correct
    ],
)
def test_refinement_loss_by_hand(offsets, levels, expected):
    sample, large = truth(), truth(size=512, xy=(200.0, 120.0))
    prediction = predicted(sample, offsets, levels=levels)
    loss = refined_huber(prediction, sample, **HUBER)
    torch.testing.assert_close(loss, torch.tensor(expected))
    doubled = predicted(large, [2 * x for x in offsets], levels=levels)
    torch.testing.assert_close(refined_huber(doubled, large, **HUBER), loss)  # counted at 256 scale
    loss.backward()
    assert prediction.frames[1].refined[0].xy.grad.isfinite().all()


def test_refinement_loss_of_outliers_grows_logarithmically():
    loss = refined_huber(predicted(truth(), (12.5,)), truth(), **HUBER, outlier=4.0)
    torch.testing.assert_close(loss, torch.tensor(4 * log(1 + 12 / 4)))


def test_refinement_counts_hidden_points_less_and_lost_or_distant_ones_not():
    sample = truth(points=5)
    sample.visible[:, :, 1] = False
    sample.located[:, :, 2] = False
    sample.tracks[:, :, 3, 0] = -65.0  # beyond the margin of 64 px
    sample.tracks[:, :, 4, 0] = 319.0
    loss = refined_huber(predicted(sample, (1.5,)), sample, **HUBER)
    torch.testing.assert_close(loss, torch.tensor((1.0 + 0.2 + 1.0) / 3))


@pytest.mark.parametrize(("logit", "low", "high"), [(0.0, log(2), log(2)), (-20.0, 0, 0), (20.0, 20, 20)])
def test_occlusion_loss_of_visible_points(logit, low, high):
    sample = truth()
    assert low - 1e-5 <= occlusion_bce(predicted(sample, logit=logit), sample) <= high + 1e-5


@pytest.mark.parametrize(("offset", "visible", "found"), [(7.9, True, 1), (8.1, True, 0), (0.0, False, 0)])
def test_confidence_means_visible_and_within_8_px_at_256_scale(offset, visible, found):
    sample = truth()
    sample.visible[:] = visible
    loss = confidence_bce(predicted(sample, (offset,), logit=20.0), sample)  # the coarse one is exact
    torch.testing.assert_close(
        loss, torch.tensor((20.0 * (not visible) + 20.0 * (1 - found)) / 2), atol=1e-5, rtol=0
    )
    sample = replace(sample, located=torch.zeros_like(sample.located))
    assert (confidence_bce(predicted(sample), sample) == 0) == visible  # a hidden point needs no position


@pytest.mark.parametrize("term", [occlusion_bce, confidence_bce])
def test_pseudo_labelled_clips_teach_no_visibility(term):
    sample = truth(clips=2)
    wrapped, whole = partial(where_exact, term=term, taught=["pseudo"]), term(predicted(sample), sample)
    assert wrapped(predicted(sample), sample) == whole
    for names, share in ((("test/0", "pseudo/film/1"), 0.5), (("pseudo/a", "pseudo/b"), 0.0)):
        taught = replace(sample, name=names)
        torch.testing.assert_close(wrapped(predicted(taught), taught), share * whole)


def moving(size=256, move=(8.0, 16.0), points=2):
    """Every pixel moves by ``move`` px a frame; nothing is known of the upper half."""
    time = torch.arange(3.0)[None, :, None, None, None]
    valid = torch.ones(1, 3, size, size, dtype=torch.bool)
    valid[:, :, : size // 2] = False
    change = (time * torch.tensor(move)).expand(1, 3, size, size, 2)
    flow = DenseFlow(displacement=change, valid=valid, absent=torch.zeros_like(valid))
    sample = truth(points=points, size=size, xy=(100.0, 160.0))
    return replace(sample, tracks=sample.tracks + time[..., 0] * torch.tensor(move), flow=flow)


def test_points_follow_the_pixel_they_lie_in():
    xy = torch.tensor([[[10.5, 200.25], [10.5, 20.0], [-1.0, 200.0]]])
    there, known, absent = follow_flow(moving().flow, xy, t=2)
    torch.testing.assert_close(there[0, 0], torch.tensor([26.5, 232.25]))
    assert known[0].tolist() == [True, False, False] and not absent.any()


@pytest.mark.parametrize(("error", "expected"), [(0.0, 0.0), (1.5, 2 / 3)])  # in two of three frames
def test_dense_loss_compares_a_patch_with_the_flow_around_the_point(error, expected):
    sample, offsets = moving(), torch.tensor([[-2.0, 0.0], [0.0, 0.0], [2.0, 0.0]])
    dense = offsets.expand(1, 2, 3, 2) + torch.tensor([error, 0.0])
    prediction = predicted(sample, dense=dense, dense_offsets=offsets)
    torch.testing.assert_close(dense_flow(prediction, sample, beta=1.0), torch.tensor(expected))


def test_a_dense_head_has_a_gradient_of_zero_where_no_flow_is_known():
    """Not none at all: with several processes each waits for the gradients of every parameter."""
    flow = moving().flow
    for unknown in (None, replace(flow, valid=torch.zeros_like(flow.valid))):
        dense, sample = torch.ones(1, 2, 3, 2, requires_grad=True), replace(truth(), flow=unknown)
        dense_flow(
            predicted(sample, dense=dense, dense_offsets=torch.zeros(3, 2)), sample, beta=1.0
        ).backward()
        assert torch.equal(dense.grad, torch.zeros_like(dense))


def anchored(visible, absent, clips=1):
    """Four anchors in two frames that differ: which are visible in the last ones, which absent."""
    masks = []
    for chosen in (visible, absent):
        quarters = torch.tensor([i in chosen for i in range(4)]).reshape(1, 1, 2, 2)
        masks.append(quarters.repeat_interleave(16, 2).repeat_interleave(16, 3).repeat(clips, 3, 1, 1))
    flow = DenseFlow(displacement=torch.zeros(clips, 3, 32, 32, 2), valid=masks[0], absent=masks[1])
    return replace(truth(clips, size=32, xy=(4.0, 4.0)), flow=flow)


@pytest.mark.parametrize(
    ("visible", "absent", "logits", "options", "expected"),
    [
        ((), (), {}, {}, 0.0),  # nothing is known
        ((0,), (), {}, {}, log(17)),
        ((), (1, 2), {}, {}, log(17)),  # all absent ones count where none is visible
        ((0, 2), (1,), {(1, -1): log(16.0)}, {"negative_weight": 0.25}, log(17) + 0.25 * log(2)),
        ((0,), (1, 2, 3), {(2, -1): -log(3.0)}, {}, log(17) + log(49)),  # as many absent ones: the hardest
        ((0, 2), (), {(0, 0): 100.0}, {}, log(17) / 2),  # one is found already
        ((0, 2), (), {(0, 0): 100.0}, {"hardest": 0.5}, log(17)),
    ],
)
def test_anchors_belong_in_their_cell_or_in_the_dustbin(visible, absent, logits, options, expected):
    sample, cells = anchored(visible, absent), torch.zeros(1, 4, CLASSES)
    for (anchor, cell), value in logits.items():
        cells[0, anchor, cell] = value
    options = {"gamma": 0.0, "negative_weight": 1.0, "hardest": 1.0} | options
    sample.flow.displacement[..., :] = -4.0  # anchor 0, at (8, 8), goes to cell 0
    loss = anchor_focal(predicted(sample, anchor_cells=cells), sample, **options)
    torch.testing.assert_close(loss, torch.tensor(expected))


def test_anchors_lie_in_the_middle_of_equal_squares():
    assert anchor_grid(truth(size=32), 4)[0].tolist() == [[8.0, 8.0], [24.0, 8.0], [8.0, 24.0], [24.0, 24.0]]
    with pytest.raises(ValueError, match="square"):
        anchor_grid(truth(), 10)
    with pytest.raises(ValueError, match="hardest is a share above 0 and up to 1"):
        anchor_focal(predicted(truth()), truth(), gamma=2.0, negative_weight=1.0, hardest=0)


def test_the_loss_is_the_weighted_sum_of_terms_that_start_late_and_rise():
    terms = {"one": lambda *_: torch.tensor(1.0), "ten": lambda *_: torch.tensor(10.0)}
    loss = TrackingLoss(terms, weights={"one": 2.0, "ten": 0.5}, starts={"ten": 100}, ramps={"ten": 3})
    found = [loss(predicted(truth()), truth(), step)[0].item() for step in (0, 99, 100, 101, 103, 200)]
    assert found == [2.0, 2.0, 3.25, 4.5, 7.0, 7.0]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"weights": {"positon": 1.0}, "starts": {}}, "see one, positon"),
        ({"weights": {"one": 1.0}, "starts": {}, "ramps": {"two": 3}}, "see two"),
        ({"weights": {"one": 1.0}, "starts": {}, "ramps": {"one": -1}}, "0 or more"),
    ],
)
def test_weights_without_their_term_are_refused(options, message):
    with pytest.raises(ValueError, match=message):
        TrackingLoss({"one": lambda *_: torch.tensor(1.0)}, **options)
