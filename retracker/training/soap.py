"""SOAP (Vyas et al. 2024): Adam in the eigenbasis of Shampoo's preconditioner.

Neighbouring entries of a correlation volume are nearly equal, so the layers that read them are badly
conditioned, and Adam alone learns their differences slowly.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Any

import torch
from torch import Tensor
from torch.optim import Optimizer

LONGEST_AXIS = 1024  # longer ones are not rotated: their eigenvectors cost too much
EPSILON = 1e-8


class SOAP(Optimizer):
    """As AdamW, with each axis of a weight rotated to the eigenvectors of its gradients' covariance.

    Those are computed every ``refresh`` steps; until the first time, and for vectors, this is AdamW.
    """

    def __init__(
        self, params: Iterable, lr: float, betas: Sequence[float], weight_decay: float, refresh: int
    ) -> None:
        if refresh < 1:
            raise ValueError(f"optim: refresh is a number of steps, 1 or more, got {refresh}")
        defaults = {"lr": lr, "betas": tuple(betas), "weight_decay": weight_decay, "refresh": refresh}
        super().__init__(params, defaults)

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
        if not state:
            sides = {i: n for i, n in enumerate(gradient.shape) if gradient.ndim > 1 and n <= LONGEST_AXIS}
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
                # Sorted by eigenvalue, so that the second moments still belong to them.
                bases[axis] = torch.linalg.eigh(covariance.double()).eigenvectors.to(gradient).contiguous()
        if bases and step == group["refresh"]:  # unrotated moments would hide the weak directions
            state.update(averaged=0, mean=torch.zeros_like(gradient), square=torch.zeros_like(gradient))


def _multiply(x: Tensor, matrices: dict[int, Tensor]) -> Tensor:
    """Multiply axes of a tensor, each by its matrix."""
    for axis, matrix in matrices.items():
        x = (x.movedim(axis, -1).contiguous() @ matrix).movedim(-1, axis)
    return x
