"""Records of tensors."""

import gc
import weakref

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
