"""An optimiser's step that is taken before the host knows whether it should be.

To ask a GPU whether the gradients are finite, the host would have to wait for them, and the GPU would then
wait for its next work. So the device keeps the old weights by itself, and the host reads its answer a step
later, which is just in time to put the optimiser back.
"""

from collections.abc import Sequence

import torch
from jaxtyping import Bool
from torch import Tensor
from torch.optim import Optimizer
from torch.utils._pytree import tree_flatten, tree_unflatten


class LateRead:
    """Numbers on their way to the host. To read them, it waits only for the work that came before them."""

    def __init__(self, values: Tensor) -> None:
        self._values, self._arrived = values, None
        if values.is_cuda:
            self._values = values.to("cpu", non_blocking=True)
            self._arrived = torch.cuda.current_stream(values.device).record_event()

    def tolist(self) -> list[float]:
        if self._arrived is not None:
            self._arrived.synchronize()
        return self._values.tolist()


class Undo:
    """What any optimiser holds before its step, which is void if ``is_void``."""

    @torch.no_grad()
    def __init__(self, optimizer: Optimizer, is_void: Bool[Tensor, ""]) -> None:
        self._optimizer, self._is_void = optimizer, is_void
        groups = optimizer.param_groups
        self._weights = [weight for group in groups for weight in group["params"] if weight.grad is not None]
        self._weights_before = copies(self._weights)
        for weight in self._weights:
            weight.grad.masked_fill_(is_void, 0)  # an optimiser may raise an error at NaN, as SOAP does

        # Some optimisers also count in their groups. The rate is the schedule's, which goes on.
        running = [{key: x for key, x in group.items() if key not in ("params", "lr")} for group in groups]
        leaves, self._layout = tree_flatten((list(optimizer.state.values()), running))
        self._owners, self._leaves = list(optimizer.state), copies(leaves)

    @torch.no_grad()
    def restore_weights_if_void(self) -> None:
        """To be called after the step. The device decides."""
        for weight, before in zip(self._weights, self._weights_before, strict=True):
            torch.where(self._is_void, before, weight, out=weight)
        self._weights_before = []

    def restore_optimiser(self) -> None:
        """To be called before the next step, once it is known that this one was void."""
        states, running = tree_unflatten(self._leaves, self._layout)
        self._optimizer.state.clear()
        self._optimizer.state.update(zip(self._owners, states, strict=True))
        for group, before in zip(self._optimizer.param_groups, running, strict=True):
            group.update(before)


def copies(values: Sequence) -> list:
    """The values with their tensors copied; those of a GPU in a few launches."""
    on_gpu = [x for x in values if isinstance(x, Tensor) and not x.is_cpu]
    copied = iter(torch._foreach_mul(on_gpu, 1) if on_gpu else ())
    return [(x.clone() if x.is_cpu else next(copied)) if isinstance(x, Tensor) else x for x in values]
