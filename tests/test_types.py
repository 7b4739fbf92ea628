"""Records of tensors."""

import gc
import weakref

import pytest
import torch

from retracker.types import Queries


def test_what_was_mapped_is_freed_without_the_garbage_collector():
    queries = Queries(xy=torch.zeros(3, 2), frame=torch.zeros(3, dtype=torch.long))
    gc.disable()
    try:
        xy = weakref.ref(queries.tensors()[0])
        del queries
        assert xy() is None
    finally:
        gc.enable()


@pytest.mark.parametrize(
    ("device", "waits"), [("cpu", True), ("mps", True), ("cuda", False), (torch.device("cuda", 1), False)]
)
def test_only_copies_to_cuda_are_not_waited_for(device, waits, monkeypatch):
    queries = Queries(xy=torch.zeros(3, 2), frame=torch.zeros(3, dtype=torch.long))
    monkeypatch.setattr(torch.Tensor, "to", lambda _, __, non_blocking: torch.tensor(non_blocking))
    assert bool(queries.to(device).xy) != waits
