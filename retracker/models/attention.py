"""Attention (soft-max or linear), with rotary or sinusoidal positions."""

from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from types import MappingProxyType

import torch
import torch.nn.functional as F
from einops import rearrange
from jaxtyping import Bool, Float
from torch import Tensor, nn
from torch.nn.attention import SDPBackend, sdpa_kernel

from retracker.geometry.coords import constant
from retracker.models import ops

try:
    from flash_attn import flash_attn_func
except ImportError:  # optional, for GPUs
    flash_attn_func = None

# Positions of tokens: cosines and sines that rotate queries and keys, or an encoding that is added to tokens.
Position = tuple[Tensor, Tensor] | Tensor
BACKENDS = ("full", "linear", "flash")  # part of a net's configuration
# What computes soft-max attention: the same formula, at other speeds and on other devices.
AUTO, PACKAGE = "auto", "flash_attn"
TORCH_KERNELS = MappingProxyType(
    {
        "math": SDPBackend.MATH,
        "flash": SDPBackend.FLASH_ATTENTION,
        "efficient": SDPBackend.EFFICIENT_ATTENTION,
        "cudnn": SDPBackend.CUDNN_ATTENTION,
    }
)
KERNELS = (AUTO, *TORCH_KERNELS, PACKAGE)
CPU_KERNELS = (AUTO, "math", "flash")
HALF_ONLY = ("flash", "cudnn", PACKAGE)  # on GPUs


class Block(nn.Module):
    """Pre-norm transformer block whose residuals start at zero: at first it changes nothing."""

    def __init__(self, dim: int, heads: int, expansion: int, backend: str) -> None:
        super().__init__()
        self.norm, self.norm_context = nn.LayerNorm(dim), nn.LayerNorm(dim)
        self.attention = Attention(dim, heads, backend)
        self.mlp = mlp(dim, expansion * dim, dim)

    def forward(
        self,
        x: Float[Tensor, "B L C"],
        context: Float[Tensor, "B S C"],
        mask: Bool[Tensor, "B S"] | None = None,
        position: Position | None = None,
    ) -> Float[Tensor, "B L C"]:
        """``mask`` is True where the context may be attended to; x and the context share ``position``."""
        return self.attend(x, self.project_kv(context, position), mask, position)

    def project_kv(
        self, context: Float[Tensor, "B S C"], position: Position | None = None
    ) -> tuple[Float[Tensor, "B h S d"], Float[Tensor, "B h S d"]]:
        """Keys and values of a context, for ``attend``."""
        return self.attention.project_kv(self.norm_context(context), position)

    def attend(
        self,
        x: Float[Tensor, "B L C"],
        context: tuple[Tensor, Tensor],
        mask: Bool[Tensor, "B S"] | None = None,
        position: Position | None = None,
    ) -> Float[Tensor, "B L C"]:
        """As ``forward``, with a context that ``project_kv`` has projected once for all who attend to it."""
        x = x + self.attention(self.norm(x), *context, mask, position)
        return x + self.mlp(x)


class Attention(nn.Module):
    """Multi-head attention of ``x`` to a context; its output layer starts at zero."""

    def __init__(self, dim: int, heads: int, backend: str) -> None:
        super().__init__()
        if backend not in BACKENDS:
            raise ValueError(f"attention backend {backend!r} is unknown; choose from {', '.join(BACKENDS)}")
        if dim % (4 * heads):
            raise ValueError(f"attention of {dim} channels needs {dim} divisible by 4 x {heads} heads")
        self.heads, self.backend = heads, backend
        self.kernel = AUTO  # of backend full; not part of the configuration: machines differ in it
        self.query = nn.Linear(dim, dim)
        self.key_value = nn.Linear(dim, 2 * dim)
        self.out = zero_init(nn.Linear(dim, dim))

    def forward(
        self,
        x: Float[Tensor, "B L C"],
        keys: Float[Tensor, "B h S d"],
        values: Float[Tensor, "B h S d"],
        mask: Bool[Tensor, "B S"] | None = None,
        position: Position | None = None,
    ) -> Float[Tensor, "B L C"]:
        """``mask`` is True where the context may be attended to; ``position``: that of x, L by d or C."""
        q = rearrange(self.query(_add_position(x, position)), "b l (h d) -> b h l d", h=self.heads)
        q = _rotate_heads(q, position)
        heads_mask = None if mask is None else mask[:, None, None]
        if self.backend == "linear":
            found = linear_attention(q, keys, values, heads_mask)
        else:
            kernel = self.kernel if self.backend == "full" else PACKAGE
            if kernel in HALF_ONLY and q.dtype == torch.float32:  # as where a validation tracks like a user
                kernel = AUTO
            found = softmax_attention(q, keys, values, heads_mask, kernel)
        return self.out(rearrange(found, "b h l d -> b l (h d)"))

    def project_kv(
        self, context: Float[Tensor, "B S C"], position: Position | None = None
    ) -> tuple[Float[Tensor, "B h S d"], Float[Tensor, "B h S d"]]:
        """Keys and values of a context."""
        projected = self.key_value(_add_position(context, position))
        k, v = rearrange(projected, "b s (two h d) -> two b h s d", two=2, h=self.heads)
        return _rotate_heads(k, position), v


def _add_position(x: Float[Tensor, "B L C"], position: Position | None) -> Float[Tensor, "B L C"]:
    return x + position.to(x.dtype) if isinstance(position, Tensor) else x


def _rotate_heads(x: Float[Tensor, "B h L d"], position: Position | None) -> Float[Tensor, "B h L d"]:
    if not isinstance(position, tuple):
        return x
    cos, sin = position
    return ops.rotate(x, position if cos.ndim == 2 else (cos[:, None], sin[:, None]))


def softmax_attention(
    q: Float[Tensor, "B h L d"],
    k: Float[Tensor, "B h S d"],
    v: Float[Tensor, "B h S d"],
    mask: Bool[Tensor, "#B #h #L S"] | None,
    kernel: str = AUTO,
) -> Float[Tensor, "B h L d"]:
    """Soft-max attention; ``mask`` is True where a query may look, and leaves the choice of kernel to torch.

    Raises ValueError where the kernel asked for cannot run.
    """
    if kernel == AUTO or mask is not None:
        return ops.attention(q, k, v, mask)
    check_kernel(kernel, q.device.type, q.dtype)
    if kernel == PACKAGE:
        return flash_attn_func(*(x.transpose(1, 2) for x in (q, k, v))).transpose(1, 2)
    with sdpa_kernel(TORCH_KERNELS[kernel]):
        return F.scaled_dot_product_attention(q, k, v)


def linear_attention(q: Tensor, k: Tensor, v: Tensor, mask: Bool[Tensor, "#B #h #L S"] | None) -> Tensor:
    """Feature map elu + 1 (Katharopoulos et al. 2020): cost grows with L + S instead of L * S."""
    with torch.autocast(q.device.type, enabled=False):  # sums over all tokens need their digits
        q, k = F.elu(q.float()) + 1, F.elu(k.float()) + 1
        if mask is not None:
            k = k * mask.transpose(-1, -2)  # one mask for all queries: B h 1 S -> B h S 1
        context = torch.einsum("bhsd,bhse->bhde", k, v.float())
        total = torch.einsum("bhld,bhd->bhl", q, k.sum(-2))
        return (torch.einsum("bhld,bhde->bhle", q, context) / (total[..., None] + 1e-6)).to(v.dtype)


def choose_kernel(net: nn.Module, kernel: str) -> None:
    """Let one kernel compute all attention of ``backend: full`` in a net, where there is no mask.

    One that computes only in half precision leaves float32 to torch's choice.
    """
    check_kernel(kernel)
    for module in net.modules():
        if isinstance(module, Attention):
            module.kernel = kernel


def check_kernel(kernel: str, device: str | None = None, dtype: torch.dtype | None = None) -> None:
    """Raise ValueError unless a kernel is known, installed, and runs on a kind of device with this type."""
    if kernel not in KERNELS:
        raise ValueError(f"attention kernel {kernel!r} is unknown; choose from {', '.join(KERNELS)}")
    if kernel == PACKAGE and flash_attn_func is None:
        raise ValueError(
            "attention kernel 'flash_attn' needs the package flash-attn (requirements_a100.txt says how to "
            "build it); 'flash' is torch's own kernel of the same algorithm"
        )
    if device == "cpu" and kernel not in CPU_KERNELS:
        raise ValueError(
            f"attention kernel {kernel!r} runs on GPUs; on CPUs choose from {', '.join(CPU_KERNELS)}"
        )
    if device not in (None, "cpu") and kernel in HALF_ONLY and dtype not in (torch.bfloat16, torch.float16):
        raise ValueError(
            f"attention kernel {kernel!r} computes in half precision on GPUs, got {dtype}: "
            f"say trainer.precision=bf16-mixed on a card that has bf16, "
            f"or choose from {AUTO}, math, efficient"
        )


def rope_angles(
    positions: Float[Tensor, "*B A"], dim: int, longest: float
) -> tuple[Float[Tensor, "*B D"], Float[Tensor, "*B D"]]:
    """Cosines and sines that rotate ``dim`` channels by positions on A axes (RoPE, Su et al. 2021).

    The slowest channel pair turns once over ``longest``; positions are in the same unit. D = dim.
    """
    angles = position_angles(positions, dim, longest)
    cos, sin = angles.cos(), angles.sin()
    return torch.cat([cos, cos], dim=-1), torch.cat([-sin, sin], dim=-1)


def position_angles(positions: Float[Tensor, "*B A"], dim: int, longest: float) -> Float[Tensor, "*B pairs"]:
    axes = positions.shape[-1]
    frequency = frequencies(dim // (2 * axes), longest, positions.device)
    return (positions.float()[..., None] * frequency).flatten(-2)


@constant
def frequencies(pairs: int, longest: float, device: torch.device) -> Float[Tensor, " pairs"]:
    """From one turn over ``longest`` to a turn every 4 units."""
    steps = torch.arange(pairs, device=device, dtype=torch.float32) / max(pairs - 1, 1)
    return 2 * torch.pi / longest * (longest / 4) ** steps


def sine_encoding(positions: Float[Tensor, "*B A"], dim: int, longest: float) -> Float[Tensor, "*B C"]:
    """Positions as ``dim`` cosines and sines, to be added to tokens (LoFTR, Sun et al. 2021).

    The product of two encodings depends only on how far apart they are.
    """
    angles = position_angles(positions, dim, longest)
    return torch.cat([angles.cos(), angles.sin()], dim=-1)


def full_precision(x: Tensor) -> AbstractContextManager:
    """A block without autocast on the device of ``x``; it costs nothing where autocast is off."""
    kind = x.device.type
    return torch.autocast(kind, enabled=False) if torch.is_autocast_enabled(kind) else nullcontext()


@contextmanager
def without_cast_cache() -> Iterator[None]:
    """A block in which autocast casts a weight anew for each use, if gradients are computed.

    All uses of a cached copy sum their gradients in its half precision, and a clip has hundreds of them.
    """
    was_enabled = torch.is_autocast_cache_enabled()
    torch.set_autocast_cache_enabled(was_enabled and not torch.is_grad_enabled())
    try:
        yield
    finally:
        torch.set_autocast_cache_enabled(was_enabled)


def mlp(channels: int, hidden: int, out: int) -> nn.Sequential:
    """LayerNorm, two layers, the last of them zero: for residuals and for heads that start neutral."""
    return nn.Sequential(
        nn.LayerNorm(channels), nn.Linear(channels, hidden), nn.GELU(), zero_init(nn.Linear(hidden, out))
    )


def zero_init[M: nn.Module](layer: M) -> M:
    """Make a layer output zeros until it is trained."""
    for parameter in layer.parameters():
        nn.init.zeros_(parameter)
    return layer
