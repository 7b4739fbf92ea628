"""FastAP and the booster's loss: hand-computed values, gradients, and what must not change them."""

from dataclasses import replace

import pytest
import torch
import torch.nn.functional as F

from retracker.losses.booster import BoosterLoss, boosted_distance, fast_ap, signs
from retracker.types import FeaturePair, LocalFeatures

LOSS = BoosterLoss(near=3.0, far=15.0, bins=10, boost_weight=10.0)
DISTINCT = torch.eye(4, 8)[None]
BITS = 2 * DISTINCT - 1  # they differ in two of eight places: bins of 0.8 bits keep them apart


@pytest.mark.parametrize(
    ("positive", "negative", "ignored", "expected"),
    [
        ([0.0], [2.0, 2.0, 2.0], [], 1.0),
        ([4.0], [0.0, 0.0, 0.0], [], 0.25),
        ([2.0], [2.0, 2.0, 2.0], [], 0.25),
        ([0.2], [0.2, 2.0, 2.0], [0.1], 0.5),
        ([0.2], [0.0, 0.4], [], 0.5 * 0.5 / 1.5 + 0.5 * 1.0 / 3.0),  # h+ = (1/2, 1/2), h = (3/2, 3/2)
        ([0.0, 2.0], [1.2], [], 0.5 * (1.0 + 2 / 3)),
        ([], [1.0, 2.0], [], 0.0),
    ],
)
def test_average_precision_by_hand(positive, negative, ignored, expected):
    distance = torch.tensor([positive + negative + ignored], requires_grad=True)
    kind = torch.tensor([[1] * len(positive) + [-1] * len(negative) + [0] * len(ignored)])
    for scale in (1, 64):  # ten bins, each 0.4 x scale wide
        precision = fast_ap(distance * scale, kind > 0, kind < 0, 4 * scale, 10)
        assert precision.item() == pytest.approx(expected, abs=1e-6)
    precision.backward()
    assert positive or not distance.grad.any()


def test_the_gradient_is_that_of_finite_differences():
    torch.manual_seed(0)
    distance, kind = (4 * torch.rand(2, 3, 7).double()).requires_grad_(), torch.randint(3, (2, 3, 7))
    torch.autograd.gradcheck(lambda d: fast_ap(d, kind == 0, kind == 1, 4.0, 10), distance, eps=1e-7)


def test_bits_are_signs_with_a_straight_through_gradient_and_a_hamming_distance():
    x = torch.tensor([[[0.1, -0.2, 0.0, -0.9]]], requires_grad=True)
    signs(x).sum().backward()
    assert signs(x).tolist() == [[[1, -1, 1, -1]]] and (x.grad == 2).all()
    others = torch.tensor([[[0.5, 0.5, -0.5, -0.1], [-1.0, 1.0, -1.0, 1.0]]])
    assert boosted_distance(x, others, binary=True).tolist() == [[[2.0, 4.0]]]


def still_pair(descriptors0=DISTINCT, descriptors1=DISTINCT):
    """Four keypoints far apart, which do not move."""
    xy, known = torch.tensor([[[10.0, 10], [50, 10], [10, 50], [50, 50]]]), torch.ones(1, 4, dtype=torch.bool)
    shared = {"xy": xy, "geometry": torch.zeros(1, 4, 1), "present": known, "size": torch.tensor([[99, 99]])}
    first, second = (LocalFeatures(descriptors=each, **shared) for each in (descriptors0, descriptors1))
    labels = {"moved0": xy, "known0": known, "moved1": xy, "known1": known}
    return FeaturePair(features0=first, features1=second, name=("still",), **labels)


@pytest.mark.parametrize(
    ("boosted", "binary", "ap", "boost"),
    [
        (DISTINCT, False, 0, 0),
        (0.1 * BITS, True, 0, 0),  # signs alone count
        (F.normalize(torch.ones(1, 4, 8), dim=-1), False, 0.75, 3),  # AP is 1/4, that of the originals 1
    ],
)
def test_the_loss_by_hand(boosted, binary, ap, boost):
    total, terms = LOSS(boosted, boosted, still_pair(BITS, BITS) if binary else still_pair(), binary=binary)
    found = [value.item() for value in (total, terms["ap"], terms["boost"])]
    assert found == pytest.approx([ap + 10 * boost, ap, boost], rel=1e-5, abs=1e-6)


def test_original_bits_have_the_precision_of_their_hamming_distance():
    """Public training code compares them as if they were 0 and 1, and of unit length (its issue 15)."""
    bits = torch.randint(2, (2, 1, 4, 8), generator=torch.Generator().manual_seed(1)) * 2.0 - 1
    ranking = LOSS.rank(*bits, still_pair(*bits), binary=True)
    torch.testing.assert_close(ranking.original, ranking.boosted)


def test_padding_changes_nothing_and_a_pair_without_a_match_costs_nothing():
    def padded(x):  # two more keypoints, all zeros; sizes stay
        return torch.cat([x, torch.zeros_like(x[:, :2])], dim=1) if x.shape[1] == 4 else x

    pair, boosted = still_pair(), torch.randn(2, 1, 4, 8, generator=torch.Generator().manual_seed(2))
    boosted = F.normalize(boosted, dim=-1).requires_grad_()
    total, _ = LOSS(*map(padded, boosted), pair.map(padded), binary=False)
    assert total.item() == pytest.approx(LOSS(*boosted, pair, binary=False)[0].item(), rel=1e-6)
    total, _ = LOSS(*boosted, replace(pair, known0=~pair.known0, known1=~pair.known1), binary=True)
    total.backward()
    assert total == 0 and boosted.grad.isfinite().all()
