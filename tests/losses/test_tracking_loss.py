"""The terms of the tracking loss by hand-computed rows, their gradients, and their weights."""

from dataclasses import replace
from functools import partial
from math import log

import pytest
import torch

from retracker.losses import tracking as losses
from retracker.types import (
    CellGrid,
    DenseFlow,
    Estimate,
    FramePrediction,
    Prediction,
    Queries,
    VideoSample,
    dataset_number,
)

CLASSES = 17  # of a 4 x 4 grid
huber = partial(losses.refined_huber, decay=0.5, beta=1.0, occluded_weight=0.2, max_error=64.0, margin=0.25)
approx = partial(pytest.approx, abs=1e-5)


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
    """The arguments of a term. Refined estimates lie ``offsets`` px beside the truth, the coarse on it."""
    size, frames = sample.video.shape[-1], []
    for t, xy in enumerate(sample.tracks.unbind(1)):
        logits, moved = torch.full(xy.shape[:2], logit), [xy + torch.tensor([x, 0]) for x in (0, *offsets)]
        first, *rest = (Estimate(xy=x.requires_grad_(), certainty=logits, occlusion=logits) for x in moved)
        frame = FramePrediction(
            xy=rest[-1].xy,
            visible=sample.visible[:, t],
            confidence=logits.sigmoid(),
            supervised=sample.queries.frame < t,
            cells=torch.zeros(*xy.shape[:2], CLASSES) if cells is None else cells,
            grid=CellGrid(rows=4, columns=4, stride=size / 4, offset=size / 8),
            coarse=first,
            refined=tuple(rest),
            levels=levels or tuple(range(len(offsets))),
            **extra,
        )
        frames.append(frame)
    unused = {"tracks": sample.tracks, "visible": sample.visible, "confidence": sample.visible.float()}
    return Prediction(frames=tuple(frames), **unused), sample


def test_the_mean_is_per_clip_then_over_clips_and_nothing_adds_zero():
    values = torch.tensor([[1.0, 3.0, 100.0], [10.0, 7.0, 7.0], [torch.inf] * 3], requires_grad=True)
    counted = torch.tensor([[True, True, False], [True, False, False], [False] * 3])
    mean = losses.clip_mean(values, counted)
    mean.backward()
    assert mean == (2.0 + 10.0 + 0.0) / 3 and values.grad.isfinite().all()


@pytest.mark.parametrize("gamma", [0.0, 2.0])
def test_coarse_matching_trains_each_points_cell_or_the_dustbin_and_averages_both_apart(gamma):
    sample, cells = truth(points=4), torch.zeros(1, 4, CLASSES)
    sample.visible[0, :, 0] = False
    cells[0, 0, -1] = log(48)  # the hidden point has p = 3/4, the others 1/17
    arguments = predicted(sample, cells=cells.requires_grad_())
    loss = losses.coarse_focal(*arguments, gamma=gamma, negative_weight=0.5)
    assert loss.item() == approx((16 / 17) ** gamma * log(17) + 0.5 * 0.25**gamma * log(4 / 3))
    loss.backward()
    assert (cells.grad < 0).nonzero()[:, 2].tolist() == [CLASSES - 1, 1, 1, 1]
    sample.labelled[:] = False
    assert losses.coarse_focal(*arguments, gamma=gamma, negative_weight=0.5) == 0


@pytest.mark.parametrize(
    ("offsets", "levels", "outlier", "expected"),
    [
        ((5.0, 3.5, 1.5), (0, 1, 1), None, (0.5 * 4.5 + 3.0 + 1.0) / 2.5),  # |e| - 0.5; weights 0.5, 1, 1
        ((0.5,), None, None, 0.125),
        ((70.0,), None, None, 0.0),  # for the coarse matcher to correct
        ((12.5,), None, 4.0, 4 * log(1 + 12 / 4)),
    ],
)
def test_refinement_loss_by_hand_at_256_scale(offsets, levels, outlier, expected):
    for scale in (1, 2):
        prediction, sample = predicted(truth(size=256 * scale), [scale * x for x in offsets], levels=levels)
        loss = huber(prediction, sample, outlier=outlier)
        loss.backward()
        assert loss.item() == approx(expected) and prediction.frames[1].refined[0].xy.grad.isfinite().all()


def test_refinement_counts_hidden_points_less_and_lost_or_distant_ones_not():
    sample = truth(points=5)
    sample.visible[:, :, 1] = sample.located[:, :, 2] = False
    sample.tracks[:, :, 3:, 0] = torch.tensor([-65.0, 319.0])  # beyond the margin of 64 px, and within it
    assert huber(*predicted(sample, (1.5,))).item() == approx((1.0 + 0.2 + 1.0) / 3)


@pytest.mark.parametrize(("logit", "expected"), [(0.0, log(2)), (-20.0, 0), (20.0, 20)])
def test_occlusion_loss_of_visible_points(logit, expected):
    assert losses.occlusion_bce(*predicted(truth(), logit=logit)).item() == approx(expected)


@pytest.mark.parametrize(("offset", "visible", "wrong"), [(7.9, True, 0), (8.1, True, 1), (0.0, False, 2)])
def test_confidence_means_visible_and_within_8_px_at_256_scale(offset, visible, wrong):
    sample = truth()
    sample.visible[:] = visible
    loss = losses.confidence_bce(*predicted(sample, (offset,), logit=20.0))
    assert loss.item() == approx(20 * wrong / 2)  # of two estimates; the coarse one is exact
    sample.located[:] = False
    assert (losses.confidence_bce(*predicted(sample)) == 0) == visible  # a hidden point needs no position


@pytest.mark.parametrize("term", [losses.occlusion_bce, losses.confidence_bce])
def test_pseudo_labelled_clips_teach_no_visibility(term):
    for share, names in enumerate([("pseudo/a", "pseudo/b"), ("test/0", "pseudo/film/1"), ("a/0", "a/1")]):
        numbers = torch.tensor([dataset_number(name) for name in names])
        arguments = predicted(replace(truth(clips=2), dataset=numbers))
        assert losses.where_exact(*arguments, term=term, taught=["pseudo"]) == share / 2 * term(*arguments)


def moving():
    """Every pixel moves by (8, 16) px a frame; nothing is known of the upper half."""
    moved, sample = torch.arange(3.0).view(1, 3, 1, 1) * torch.tensor([8, 16]), truth(xy=(100.0, 160.0))
    valid = (torch.arange(256)[:, None] >= 128).expand(1, 3, 256, 256)
    change = moved[:, :, None].expand(1, 3, 256, 256, 2)
    flow = DenseFlow(displacement=change, valid=valid, absent=torch.zeros_like(valid))
    return replace(sample, tracks=sample.tracks + moved, flow=flow)


def test_points_follow_the_pixel_they_lie_in():
    xy = torch.tensor([[[10.5, 200.25], [10.5, 20.0], [-1.0, 200.0]]])
    there, known, absent = losses.follow_flow(moving().flow, xy, t=2)
    torch.testing.assert_close(there[0, 0], torch.tensor([26.5, 232.25]))
    assert known[0].tolist() == [True, False, False] and not absent.any()


@pytest.mark.parametrize(("error", "expected"), [(0.0, 0.0), (1.5, 2 / 3)])  # in two of three frames
def test_dense_loss_compares_a_patch_with_the_flow_around_the_point(error, expected):
    offsets = torch.tensor([[-2.0, 0.0], [0.0, 0.0], [2.0, 0.0]])
    dense = (offsets.expand(1, 2, 3, 2) + torch.tensor([error, 0.0])).requires_grad_()
    prediction, sample = predicted(moving(), dense=dense, dense_offsets=offsets)
    assert losses.dense_flow(prediction, sample, beta=1.0).item() == approx(expected)
    # Without flow a gradient of zero, not none: DDP waits for every parameter.
    for unknown in (None, replace(sample.flow, valid=sample.flow.absent)):
        loss = losses.dense_flow(prediction, replace(sample, flow=unknown), beta=1.0)
        assert not torch.autograd.grad(loss, dense)[0].any()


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
    quarter = torch.arange(4).view(2, 2).repeat_interleave(16, 0).repeat_interleave(16, 1).repeat(1, 3, 1, 1)
    valid, absent = (torch.isin(quarter, torch.tensor(anchors)) for anchors in (visible, absent))
    # Anchor 0, at (8, 8), goes to cell 0.
    flow = DenseFlow(displacement=torch.full((1, 3, 32, 32, 2), -4.0), valid=valid, absent=absent)
    cells = torch.zeros(1, 4, CLASSES)
    for (anchor, cell), value in logits.items():
        cells[0, anchor, cell] = value
    arguments = predicted(replace(truth(size=32), flow=flow), anchor_cells=cells)
    options = {"gamma": 0.0, "negative_weight": 1.0, "hardest": 1.0} | options
    assert losses.anchor_focal(*arguments, **options).item() == approx(expected)


def test_anchors_lie_in_the_middle_of_equal_squares():
    assert losses.anchor_grid(truth(size=32), 4)[0].tolist() == [[8, 8], [24, 8], [8, 24], [24, 24]]


def test_the_loss_is_the_weighted_sum_of_terms_that_start_late_and_rise():
    terms = {"one": lambda *_: torch.tensor(1.0), "ten": lambda *_: torch.tensor(10.0)}
    loss = losses.TrackingLoss(terms, weights={"one": 2.0, "ten": 0.5}, starts={"ten": 100}, ramps={"ten": 3})
    found = [loss(*predicted(truth()), step)[0].item() for step in (0, 99, 100, 101, 103, 200)]
    assert found == [2.0, 2.0, 3.25, 4.5, 7.0, 7.0]


def test_mistakes_are_named():
    weighted = partial(losses.TrackingLoss, {"one": losses.occlusion_bce}, starts={})
    for message, make in {
        "see one, positon": lambda: weighted({"positon": 1.0}),
        "see two": lambda: weighted({"one": 1.0}, ramps={"two": 3}),
        "0 or more": lambda: weighted({"one": 1.0}, ramps={"one": -1}),
        "square": lambda: losses.anchor_grid(truth(), 10),
        "hardest is a share above 0": lambda: losses.anchor_focal(*predicted(truth()), 2.0, 1.0, hardest=0),
    }.items():
        with pytest.raises(ValueError, match=message):
            make()
