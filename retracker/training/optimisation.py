"""The optimiser and its learning-rate schedule; SOAP, an optimiser that torch lacks."""

import inspect
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from math import cos, pi
from typing import Any

import torch
from torch import Tensor, nn
from torch.optim import Optimizer
from torch.optim.lr_scheduler import LambdaLR

LONGEST_AXIS = 1024  # longer ones are not rotated: their eigenvectors cost too much
EPSILON = 1e-8


class Optimisation:
    """Build an optimiser and its schedule; pretrained backbone weights get a lower learning rate.

    ``lr_batch``: the clips per step of the configured learning rate; with others it is multiplied by their
    ratio to the power of ``lr_batch_power``. None: no scaling.
    """

    def __init__(
        self,
        optimizer: Callable[..., Optimizer],
        schedule: Callable[[Optimizer], LambdaLR],
        backbone_lr_scale: float,
        lr_batch: int | None,
        lr_batch_power: float | int,
    ) -> None:
        if lr_batch is not None and lr_batch < 1:
            raise ValueError(f"optim: lr_batch is a number of clips, or null, got {lr_batch}")
        for factory in (optimizer, schedule):
            check_keywords(factory)
        self.optimizer, self.schedule, self.backbone_lr_scale = optimizer, schedule, backbone_lr_scale
        self.lr_batch, self.lr_batch_power = lr_batch, lr_batch_power

    def factor(self, clips: int) -> float:
        """The factor of the learning rate for this many clips per step."""
        return 1.0 if self.lr_batch is None else (clips / self.lr_batch) ** self.lr_batch_power

    def __call__(self, net: nn.Module, clips: int) -> tuple[Optimizer, LambdaLR]:
        """For ``clips`` per step. There is no weight decay for vectors and scalars (biases, norms)."""
        backbone = getattr(net, "backbone", None)
        targets = () if backbone is None else backbone.weight_targets()
        pretrained = {p for target in targets for p in target.module.parameters()}
        groups: dict[tuple[bool, bool], list[nn.Parameter]] = {}
        for parameter in net.parameters():
            if parameter.requires_grad:
                groups.setdefault((parameter in pretrained, parameter.ndim > 1), []).append(parameter)
        optimizer = self.optimizer(
            [
                {"params": group} | ({} if is_matrix else {"weight_decay": 0.0})
                for (_, is_matrix), group in groups.items()
            ]
        )
        for group, (is_pretrained, _) in zip(optimizer.param_groups, groups, strict=True):
            group["lr"] *= self.factor(clips) * (self.backbone_lr_scale if is_pretrained else 1.0)
        return optimizer, self.schedule(optimizer)


def check_keywords(factory: Callable) -> None:
    """Raise ValueError for a configured key that a partial function would refuse only when it is called."""
    if isinstance(factory, partial):
        signature = inspect.signature(factory.func)
        try:
            signature.bind_partial(**factory.keywords)
        except TypeError as error:
            _, *known = signature.parameters
            raise ValueError(f"{factory.func.__name__} {error}; it takes {', '.join(known)}") from None


def onecycle(optimizer: Optimizer, total_steps: int, warmup_share: float, final: float) -> LambdaLR:
    """Linear warm-up, then a linear decay to ``final`` of the full rate (as in CoTracker)."""
    return _after_warmup(optimizer, total_steps, warmup_share, lambda t: 1 + (final - 1) * t)


def cosine(optimizer: Optimizer, total_steps: int, warmup_share: float, final: float) -> LambdaLR:
    """Linear warm-up, then a cosine decay to ``final`` of the full rate."""
    return _after_warmup(
        optimizer, total_steps, warmup_share, lambda t: final + (1 - final) * (1 + cos(pi * t)) / 2
    )


def exponential(optimizer: Optimizer, total_steps: int, warmup_share: float, final: float) -> LambdaLR:
    """Linear warm-up, then an exponential decay to ``final`` of the full rate."""
    return _after_warmup(optimizer, total_steps, warmup_share, lambda t: final**t)


def _after_warmup(
    optimizer: Optimizer, total_steps: int, warmup_share: float, decay: Callable[[float], float]
) -> LambdaLR:
    """``decay`` maps progress after the warm-up, in [0, 1], to a factor of the full rate."""
    if total_steps < 1 or not 0 <= warmup_share < 1:
        raise ValueError(
            f"schedule: total_steps must be >= 1, warmup_share in [0, 1); not {total_steps}, {warmup_share}"
        )
    warmup_steps = int(warmup_share * total_steps)

    def factor(step: int) -> float:
        if step < warmup_steps:
            return (step + 1) / (warmup_steps + 1)
        return decay(min(1.0, (step - warmup_steps) / (total_steps - warmup_steps)))

    return LambdaLR(optimizer, factor)


class SOAP(Optimizer):
    """AdamW with each axis of a weight rotated to the eigenvectors of its gradients' covariance (Vyas et al.
    2024). Those are computed every ``refresh`` steps; until the first time, and for vectors, this is AdamW.

    Neighbouring entries of a correlation volume are nearly equal, so the layers that read them are badly
    conditioned, and Adam alone learns their differences slowly. With ``inputs_only`` a layer's outputs are
    not rotated, which halves the cost of a step.
    """

    def __init__(
        self,
        params: Iterable,
        lr: float,
        betas: Sequence[float],
        weight_decay: float,
        refresh: int,
        inputs_only: bool = False,
    ) -> None:
        if refresh < 1:
            raise ValueError(f"optim: refresh is a number of steps, 1 or more, got {refresh}")
        defaults = {"lr": lr, "betas": tuple(betas), "weight_decay": weight_decay, "refresh": refresh}
        super().__init__(params, defaults)
        self.first_axis = int(inputs_only)

    def step(self, closure: Callable[[], Any] | None = None) -> Any:
        loss = None if closure is None else closure()
        for group in self.param_groups:
            for weight in group["params"]:
                if weight.grad is not None:
                    self._update(weight, weight.grad, group)
        return loss

    @torch.no_grad()
    def _update(self, weight: Tensor, gradient: Tensor, group: dict[str, Any]) -> None:
        state, (beta1, beta2) = self.state[weight], group["betas"]
        gradient = gradient.flatten(2) if gradient.ndim > 3 else gradient  # a kernel's pixels are one axis
        gradient = gradient.contiguous()
        if not state:
            axes = range(self.first_axis, gradient.ndim) if gradient.ndim > 1 else ()
            sides = {axis: gradient.shape[axis] for axis in axes if gradient.shape[axis] <= LONGEST_AXIS}
            state.update(
                step=0, averaged=0, mean=torch.zeros_like(gradient), square=torch.zeros_like(gradient)
            )
            state["covariances"] = {axis: gradient.new_zeros(n, n) for axis, n in sides.items()}
            state["bases"] = {axis: torch.eye(n).to(gradient) for axis, n in sides.items()}
        step = state["step"] = state["step"] + 1
        averaged = state["averaged"] = state["averaged"] + 1
        bases = state["bases"]
        mean = state["mean"].lerp_(gradient, 1 - beta1) / (1 - beta1**averaged)
        square = state["square"].lerp_(_multiply(gradient, bases).square(), 1 - beta2) / (1 - beta2**averaged)
        change = _multiply(mean, bases) / (square.sqrt() + EPSILON)
        change = _multiply(change, {axis: basis.mT for axis, basis in bases.items()})
        weight.mul_(1 - group["lr"] * group["weight_decay"]).sub_(
            change.reshape_as(weight), alpha=group["lr"]
        )

        for axis, covariance in state["covariances"].items():
            rows = gradient.movedim(axis, 0).flatten(1)
            covariance.addmm_(rows, rows.mT, beta=beta2, alpha=1 - beta2)
            if step % group["refresh"] == 0:
                bases[axis] = _eigenvectors(covariance)
        if bases and step == group["refresh"]:  # unrotated moments would hide the weak directions
            state.update(averaged=0, mean=torch.zeros_like(gradient), square=torch.zeros_like(gradient))


def _eigenvectors(covariance: Tensor) -> Tensor:
    """Sorted by eigenvalue, so that the second moments still belong to them."""
    device = "cpu" if covariance.device.type == "mps" else covariance.device  # Apple's GPU has no float64
    vectors = torch.linalg.eigh(covariance.to(device).double()).eigenvectors
    return vectors.to(covariance.dtype).to(covariance.device).contiguous()


def _multiply(x: Tensor, matrices: dict[int, Tensor]) -> Tensor:
    """Multiply axes of a tensor, each by its matrix."""
    shape = x.shape
    for axis, side in enumerate(shape if matrices else ()):
        # Each product takes the first axis and puts it last, so nothing is copied to transpose it.
        columns = x.reshape(side, -1).mT
        x = columns @ matrices[axis] if axis in matrices else columns
    return x.reshape(shape)
