"""Attention by any kernel and backend is its formula, and positions count by their differences."""

from math import cos, pi, sin

import pytest
import torch
import torch.nn.functional as F
from compiled import shake
from torch.utils._python_dispatch import TorchDispatchMode

from retracker.models import attention, ops

TOLERANCES = {torch.float32: 1e-5, torch.bfloat16: 2e-2, torch.float16: 4e-3}  # of values around 1
HALF = (torch.bfloat16, torch.float16)


class Called(TorchDispatchMode):
    """The names of all operations."""

    def __init__(self):
        super().__init__()
        self.names = []

    def __torch_dispatch__(self, function, types, args=(), kwargs=None):
        self.names.append(function.__name__)
        return function(*args, **(kwargs or {}))


def qkv(dtype=torch.float32, device="cpu"):
    x = torch.randn(3, 2, 4, 70, 32, generator=torch.Generator().manual_seed(0)).to(device, dtype)
    return [part.detach().requires_grad_() for part in x.unbind(0)]


def formula(q, k, v):
    return (q @ k.mT * q.shape[-1] ** -0.5).softmax(-1) @ v


KERNELS = [(name, dtype, "cpu") for name in ("math", "flash") for dtype in (torch.float32, torch.bfloat16)]
KERNELS += [
    pytest.param(name, dtype, "cuda", marks=pytest.mark.gpu)
    for name in ("flash", "cudnn", "flash_attn", "efficient")
    for dtype in HALF
]


@pytest.mark.parametrize(("kernel", "dtype", "device"), KERNELS)
def test_each_kernel_is_the_formula(kernel, dtype, device):
    if kernel == "flash_attn" and attention.flash_attn_func is None:
        pytest.skip("the package flash-attn is not installed")
    answers = []
    for compute, exact in ((attention.softmax_attention, False), (formula, True)):
        inputs = qkv(dtype, device)
        found = compute(*(x.float() for x in inputs)) if exact else compute(*inputs, None, kernel)
        found.float().square().sum().backward()
        answers.append((found.float(), *(x.grad.float() for x in inputs)))
    torch.testing.assert_close(*answers, rtol=TOLERANCES[dtype], atol=TOLERANCES[dtype])


def test_the_kernel_asked_for_computes_unless_there_is_a_mask():
    q, k, v = (x.detach() for x in qkv())
    for kernel, mark in (("math", "bmm"), ("flash", "flash_attention_for_cpu")):
        with Called() as called:
            attention.softmax_attention(q, k, v, None, kernel)
        assert any(mark in name for name in called.names)
        assert any("flash" in name for name in called.names) == (kernel == "flash")
    mask = torch.rand(2, 1, 1, 70, generator=torch.Generator().manual_seed(1)) < 0.5
    masked = attention.softmax_attention(q, k, v, mask, "flash")
    torch.testing.assert_close(masked, attention.softmax_attention(q, k, v, mask))
    assert not torch.allclose(masked, attention.softmax_attention(q, k, v, None))


def test_a_net_tracks_alike_by_any_kernel_which_is_no_part_of_it(net, batch):
    names = net.state_dict().keys()
    found = []
    for kernel in ("math", "flash"):
        attention.choose_kernel(net, kernel)
        with Called() as called, torch.no_grad():
            found.append(net(batch.video[:, :2], batch.queries).frames[-1].cells)
        assert any("flash" in name for name in called.names) or kernel == "math"
    torch.testing.assert_close(*found, atol=1e-4, rtol=1e-3)
    assert net.state_dict().keys() == names


REFUSED = {
    "'flash_attn' runs on GPUs; on CPUs choose": ("flash_attn", "cpu", torch.bfloat16),
    "'efficient' runs on GPUs; on CPUs choose from auto, math, flash": ("efficient", "cpu", torch.float32),
    "half precision on GPUs, got torch.float32: say trainer.precision": ("cudnn", "cuda", torch.float32),
    "'fast' is unknown; choose from auto, math, flash": ("fast", "cpu", torch.float32),
}


def test_a_kernel_that_cannot_run_says_what_can(monkeypatch):
    monkeypatch.setattr(attention, "flash_attn_func", lambda *_: None)  # as if it were installed
    for message, choice in REFUSED.items():
        with pytest.raises(ValueError, match=message):
            attention.check_kernel(*choice)
    attention.check_kernel("efficient", "cuda", torch.float32)
    monkeypatch.setattr(attention, "flash_attn_func", None)
    with pytest.raises(ValueError, match="'flash_attn' needs the package flash-attn .*'flash' is torch's"):
        attention.check_kernel("flash_attn")


def test_linear_attention_is_its_quadratic_form():
    q, k, v = torch.randn(3, 1, 2, 6, 8, generator=torch.Generator().manual_seed(0)).unbind(0)
    mask = torch.tensor([1, 1, 0, 1, 0, 1]).bool()[None, None, None]
    weights = (F.elu(q) + 1) @ (F.elu(k) + 1).transpose(-1, -2) * mask
    expected = weights / weights.sum(-1, keepdim=True) @ v
    torch.testing.assert_close(attention.linear_attention(q, k, v, mask), expected, atol=1e-5, rtol=1e-4)


@pytest.mark.parametrize("backend", ["full", "linear", "flash"])
def test_all_of_the_own_context_is_attended_to_but_what_is_masked(backend):
    """Guards against attending over heads or batch: an old and silent mistake."""
    net = shake(attention.Attention(16, heads=2, backend=backend), by=0.3)
    x, context = torch.randn(2, 2, 5, 16, generator=torch.Generator().manual_seed(0)).unbind(0)
    changed = context.clone()
    changed[0, 4] += 1
    found, other = net(x, *net.project_kv(context)), net(x, *net.project_kv(changed))
    assert ((other - found)[0].abs().amax(-1) > 1e-4).all() and torch.equal(other[1], found[1])
    mask = (torch.arange(5) < 4).expand(2, -1)
    assert torch.equal(net(x, *net.project_kv(changed), mask), net(x, *net.project_kv(context), mask))


def test_positions_count_by_their_differences_only():
    generator = torch.Generator().manual_seed(0)
    q, k = torch.randn(2, 9, 32, generator=generator)
    here, there = 20 * torch.rand(2, 9, 2, generator=generator)

    def products(shift):
        at, to = (xy + torch.tensor(shift) for xy in (here, there))
        rotated = (ops.rotate(x, attention.rope_angles(xy, 32, 128.0)) for x, xy in ((q, at), (k, to)))
        added = (attention.sine_encoding(xy, 32, 128.0) for xy in (at, to))
        return torch.stack([torch.einsum("nc,nc->n", *pair) for pair in (rotated, added)])

    together = products([0.0, 0.0])
    torch.testing.assert_close(products([7.0, -3.0]), together, atol=1e-4, rtol=1e-4)
    there = there + torch.tensor([3.0, 0.0])
    assert ((products([0.0, 0.0]) - together).abs() > 1e-3).all()


def test_a_sine_encoding_by_hand():
    (encoded,) = attention.sine_encoding(torch.tensor([[32.0, 1.0]]), dim=8, longest=128.0)
    slow, fast = 2 * pi / 128, 2 * pi / 4
    angles = [32 * slow, 32 * fast, slow, fast]
    torch.testing.assert_close(encoded, torch.tensor([f(x) for f in (cos, sin) for x in angles]))
