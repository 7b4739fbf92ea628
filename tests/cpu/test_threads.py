"""Large layers are shared out among threads, which changes no result."""

from functools import partial
from threading import get_ident

import pytest
import torch
from torch import nn

from retracker.cpu import attention, classification, threads
from retracker.cpu.layers import sequence


@pytest.fixture(autouse=True)
def three_threads(monkeypatch):
    monkeypatch.setattr(threads, "SMALLEST_PART", 1)
    usual = torch.get_num_threads()
    torch.set_num_threads(3)
    torch.manual_seed(0)
    with torch.no_grad():
        yield
    torch.set_num_threads(usual)


def test_parts_cover_everything_once_and_in_order():
    with threads.threads_for_kernels():
        parts = threads.in_parts(lambda part: (part, get_ident()), 7, products=100)
    assert [part for part, _ in parts] == [slice(0, 3), slice(3, 6), slice(6, 7)]
    assert parts[0][1] == get_ident() != parts[1][1]


def test_torch_gets_its_threads_back_after_an_error():
    with pytest.raises(ZeroDivisionError), threads.threads_for_kernels():
        threads.in_parts(lambda part: 1 / (part.start - 1), 3, products=100)
    assert torch.get_num_threads() == 3


@pytest.mark.parametrize(
    ("kernel", "shapes"),
    [
        (sequence(nn.Sequential(nn.Linear(20, 33), nn.GELU())), [(37, 20)]),
        (sequence(nn.Conv2d(16, 16, 3, padding=1)), [(1, 16, 17, 9)]),
        (sequence(nn.Conv2d(3, 16, 4, stride=2)), [(1, 3, 23, 40)]),
        (partial(attention.attention, mask=None), [(1, 4, 19, 16)] * 3),
        (classification.dot_products, [(1, 5, 20), (1, 70, 20)]),
    ],
)
def test_a_kernel_gives_the_same_bits_in_parts(kernel, shapes):
    inputs = [torch.randn(shape) for shape in shapes]
    whole = kernel(*inputs)
    with threads.threads_for_kernels():
        assert torch.equal(kernel(*inputs), whole)


def test_attention_in_blocks_of_queries_is_torchs():
    q, k, v = torch.randn(3, 1, 2, attention.QUERIES_AT_ONCE + 5, 16)
    expected = nn.functional.scaled_dot_product_attention(q, k, v)
    torch.testing.assert_close(attention.attention(q, k, v, None), expected, atol=1e-4, rtol=0)
