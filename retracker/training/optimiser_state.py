"""A resumed run keeps its optimiser's moments, and takes all hyperparameters from its configuration."""

import inspect
import warnings
from collections.abc import Mapping

import torch
from torch import Tensor, nn
from torch.optim import Optimizer
from torch.optim.lr_scheduler import LRScheduler

from retracker.overrides import dotted
from retracker.training.optimisation import Optimisation


def with_hyperparameters(checkpoint: Mapping, optimizer: Optimizer, schedule: LRScheduler) -> dict:
    """A checkpoint with the hyperparameters of a new optimiser, whose schedule is advanced to its step."""
    [stored] = checkpoint["optimizer_states"]
    [stored_schedule] = checkpoint["lr_schedulers"]
    with warnings.catch_warnings(action="ignore"):  # that the optimiser has taken no step
        for _ in range(stored_schedule["last_epoch"]):
            schedule.step()

    # Optimisers such as Prodigy also keep running values in their groups. No constructor takes those.
    arguments = {name for kind in type(optimizer).__mro__ for name in inspect.signature(kind).parameters}
    running = optimizer.defaults.keys() - arguments
    groups = [
        before | new | {key: before[key] for key in running & before.keys()}
        for before, new in zip(stored["param_groups"], optimizer.state_dict()["param_groups"], strict=True)
    ]
    states = [stored | {"param_groups": groups}]
    return {**checkpoint, "optimizer_states": states, "lr_schedulers": [schedule.state_dict()]}


def can_continue(optimisation: Optimisation, net: nn.Module, checkpoint: Mapping) -> bool:
    """Whether a checkpoint has the moments that this optimiser keeps. One step on a spare matrix tells."""
    [stored] = checkpoint["optimizer_states"]
    optimizer, _ = optimisation(net, clips=1)
    weights = [weight for group in optimizer.param_groups for weight in group["params"]]
    if not stored["state"]:  # no step has been taken
        return True
    index = max(stored["state"], key=lambda index: weights[index].ndim == 2)
    spare = nn.Parameter(torch.ones_like(weights[index]))
    spare.grad = torch.ones_like(spare)
    trial = optimisation.optimizer([spare])
    trial.step()
    return _tensor_names(trial.state[spare]) == _tensor_names(stored["state"][index])


def _tensor_names(state: Mapping) -> set[str]:
    return {name for name, value in dotted(state) if isinstance(value, Tensor)}
