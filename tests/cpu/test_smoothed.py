"""A level that is smoothed only where it is read has the numbers of the whole one, to the bit."""

import pytest
import torch
from small_net import small_dino_net

from retracker.cpu.accelerate import accelerate, has_avx2, inference
from retracker.models import ops

pytestmark = [
    pytest.mark.skipif(not has_avx2(), reason="on this CPU nothing is accelerated"),
    pytest.mark.usefixtures("shallow"),
]
IMAGE = torch.randint(256, (1, 3, 90, 120), dtype=torch.uint8, generator=torch.Generator().manual_seed(0))
POINTS = [[20.3, 31.7], [0.5, 1.0], [-9.0, 500.0], [119.9, 89.9], [torch.nan, 8.0], [torch.inf, 40.0]]


@pytest.fixture
def net():
    net = small_dino_net()
    torch.nn.init.normal_(net.backbone.top_down.smooth[-1].weight)
    return net


def finest_level(fast):
    with inference(fast):
        return fast.encode(IMAGE).levels[-1]


@pytest.mark.parametrize("radius", [0, 3])
def test_patches_are_those_of_the_whole_level_also_beyond_its_border(net, radius):
    patches = []
    for fast in (accelerate(net), accelerate(net, sparse=False)):
        level = finest_level(fast)
        with inference(fast):
            patches.append(
                torch.cat([ops.sample_patches(level, torch.tensor([[xy]]), radius) for xy in POINTS])
            )
    torch.testing.assert_close(*patches, rtol=0, atol=0, equal_nan=True)


def test_only_the_tiles_under_a_patch_are_computed(net):
    fast = accelerate(net)
    level = finest_level(fast)
    with inference(fast):
        ops.sample_patches(level, torch.tensor([[[23.0, 43.0]]]), 1)  # columns 10 to 13, and rows 20 to 23
    assert torch.from_numpy(level.map.is_known).nonzero().tolist() == [[5, 2], [5, 3]]


def test_any_other_use_sees_all_cells(net):
    deferred, whole = (finest_level(accelerate(net, sparse=sparse)).map for sparse in (True, False))
    assert torch.equal(deferred.clone(), whole)
