"""Layers in 16-bit integers are torch's, to about a part in a thousand."""

import pytest
import torch
import torch.nn.functional as F
from torch import nn

from retracker.cpu.layers import ConvLayers, Layers, cells_of, map_of, plus_enlarged, pooled, unit


@pytest.fixture(autouse=True)
def without_gradients():
    torch.manual_seed(0)
    with torch.no_grad():
        yield


def close(found, expected):
    return found.shape == expected.shape and (found - expected).norm() <= 3e-3 * expected.norm()


@pytest.mark.parametrize("rows", [0, 1, 6, 17])
def test_rows_do_not_depend_on_the_others_even_if_those_are_nan(rows):
    net = nn.Sequential(nn.LayerNorm(7), nn.Linear(7, 37), nn.GELU(), nn.Linear(37, 3, bias=False))
    for weight in net.parameters():
        weight.normal_()
    x = torch.cat([torch.randn(rows, 7), torch.full((2, 7), torch.nan)])
    assert close(Layers(net)(x[:rows]), net(x[:rows]))
    assert torch.equal(Layers(net)(x[:rows]), Layers(net)(x)[:rows]) and Layers(net)(x)[rows:].isnan().all()


@pytest.mark.parametrize("scale", [0, 1e-8, 1, -1e8])
@pytest.mark.parametrize("weight", [torch.ones(5001), torch.eye(40)[3]])  # the largest sum, and integer
def test_nothing_overflows_at_any_scale(weight, scale):
    layer = nn.Linear(len(weight), 1, bias=False)
    layer.weight[0] = weight
    assert close(Layers(layer)(scale * weight), layer(scale * weight))


@pytest.mark.parametrize("scale", [0, 1e-8, -1e8, torch.nan])
@pytest.mark.parametrize(("channels", "side"), [(1, 2), (3, 7), (16, 2), (21, 5)])
def test_nor_in_convolutions_where_the_image_is_like_the_kernel(channels, side, scale):
    layer = nn.Conv2d(channels, 16, side, padding=1, bias=False)
    layer.weight[:] = 1
    x = torch.full((1, channels, side, side), scale, dtype=torch.float32)
    torch.testing.assert_close(ConvLayers(layer)(x), layer(x), atol=0, rtol=1e-3, equal_nan=True)


@pytest.mark.parametrize("size", [(2, 3), (4, 8), (13, 23)])
@pytest.mark.parametrize(
    "shape",  # channels in and out, size, stride, padding
    [
        (16, 16, 3, 1, 1),
        (21, 40, 3, 1, 1),
        (3, 17, 3, 1, 1),
        (3, 40, 6, 4, 2),
        (9, 16, (1, 2), (2, 1), (1, 0)),
    ],
)
def test_convolutions_of_any_shape_with_norm_and_relu(shape, size):
    net = nn.Sequential(nn.Conv2d(*shape), nn.BatchNorm2d(shape[1], momentum=1.0), nn.ReLU())
    x = torch.randn(1, shape[0], *size)
    net(3 * torch.randn(4, shape[0], 9, 9) + 1)  # sets the statistics
    ours = ConvLayers(net.eval())
    expected = ours(x)
    assert close(expected, net(x)) and close(ours[:2](x), net[:2](x))
    for layer in ours:  # as of the sequence
        x = layer(x)
    assert close(x, expected)


@pytest.mark.parametrize("shape", [(3, 9, 14), (37, 1, 2), (16, 6, 3)])
def test_maps_are_pooled_enlarged_and_normalised_as_by_torch(shape):
    x = torch.randn(1, *shape)
    cells, small = cells_of(x), F.avg_pool2d(x, 3, ceil_mode=True, count_include_pad=False)
    torch.testing.assert_close(map_of(pooled(cells, 3)), small)
    torch.testing.assert_close(map_of(unit(cells, 4.0)), 4 * F.normalize(x))
    cells = plus_enlarged(cells, cells_of(small), 1 / 3, 1 / 3)
    large = F.interpolate(small, scale_factor=3, mode="bilinear")
    torch.testing.assert_close(map_of(cells), x + large[..., : shape[1], : shape[2]])


@pytest.mark.parametrize(
    "layer",
    [
        nn.Conv2d(16, 16, 3, groups=2),
        nn.Conv2d(16, 16, 3, dilation=2),
        nn.Conv2d(16, 16, 3, padding="same"),
        nn.Conv2d(16, 16, 3, padding=1, padding_mode="reflect"),
        nn.Sequential(nn.Conv2d(16, 16, 3), nn.ReLU(), nn.BatchNorm2d(16)),
    ],
)
def test_layers_with_other_options_stay_torchs(layer):
    assert not any(kind.can_replace(layer) for kind in (Layers, ConvLayers))


@pytest.mark.parametrize("shape", [(1, 15, 5, 5), (1, 16, 2, 5)])
def test_an_image_that_does_not_fit_is_not_read(shape):
    with pytest.raises(ValueError, match="shapes"):
        ConvLayers(nn.Conv2d(16, 16, 3))(torch.zeros(shape))
