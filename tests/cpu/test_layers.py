"""Layers in 16-bit integers are torch's, to about a part in a thousand."""

import pytest
import torch
from torch import nn

from retracker.cpu.layers import average_pool, convolutions, gru_cell, max_pool, row_layers, sequence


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
    assert close(row_layers(net)(x[:rows]), net(x[:rows]))
    assert (
        torch.equal(row_layers(net)(x[:rows]), row_layers(net)(x)[:rows])
        and row_layers(net)(x)[rows:].isnan().all()
    )


@pytest.mark.parametrize("scale", [0, 1e-8, 1, -1e8])
@pytest.mark.parametrize("weight", [torch.ones(5001), torch.eye(40)[3]])  # the largest sum, and integer
def test_nothing_overflows_at_any_scale(weight, scale):
    layer = nn.Linear(len(weight), 1, bias=False)
    layer.weight[0] = weight
    assert close(row_layers(layer)(scale * weight), layer(scale * weight))


@pytest.mark.parametrize("scale", [0, 1e-8, -1e8, torch.nan])
@pytest.mark.parametrize(("channels", "side"), [(1, 2), (3, 7), (16, 2), (21, 5)])
def test_nor_in_convolutions_where_the_image_is_like_the_kernel(channels, side, scale):
    layer = nn.Conv2d(channels, 16, side, padding=1, bias=False)
    layer.weight[:] = 1
    x = torch.full((1, channels, side, side), scale, dtype=torch.float32)
    torch.testing.assert_close(convolutions(layer)(x), layer(x), atol=0, rtol=1e-3, equal_nan=True)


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
    assert close(convolutions(net.eval())(x), net(x))


def test_pooling_is_torchs():
    layer, x = nn.AvgPool2d(4), torch.randn(1, 3, 8, 12)
    torch.testing.assert_close(average_pool(layer)(x), layer(x))


@pytest.mark.parametrize("size", [(1, 1), (5, 8), (6, 7)])
def test_a_resnets_pooling_is_torchs_to_the_bit(size):
    layer, x = nn.MaxPool2d(3, stride=2, padding=1), torch.randn(1, 32, *size)
    assert torch.equal(max_pool(layer)(x), layer(x))


def test_other_pooling_of_maxima_stays_torchs():
    assert max_pool(nn.MaxPool2d(2)) is None


@pytest.mark.parametrize("state", [None, torch.linspace(-1, 1, 5 * 20).view(5, 20)])
def test_a_recurrent_cell_is_torchs(state):
    layer, x = nn.GRUCell(7, 20), torch.randn(5, 7)
    assert close(gru_cell(layer)(x, state), layer(x, state))


@pytest.mark.parametrize(
    "layer",
    [
        nn.Conv2d(16, 16, 3, groups=2),
        nn.Conv2d(16, 16, 3, dilation=2),
        nn.Conv2d(16, 16, 3, padding="same"),
        nn.Conv2d(16, 16, 3, padding=1, padding_mode="reflect"),
        nn.Sequential(nn.Conv2d(16, 16, 3), nn.ReLU(), nn.BatchNorm2d(16).eval()),
        nn.Sequential(nn.Conv2d(16, 16, 3), nn.BatchNorm2d(16).train()),
        nn.GELU("tanh"),
    ],
)
def test_layers_with_other_options_stay_torchs(layer):
    assert sequence(layer) is None


@pytest.mark.parametrize("shape", [(1, 15, 5, 5), (1, 16, 2, 5)])
def test_an_image_that_does_not_fit_is_not_read(shape):
    with pytest.raises(ValueError, match="shapes"):
        convolutions(nn.Conv2d(16, 16, 3))(torch.zeros(shape))
