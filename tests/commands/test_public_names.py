"""What users import from ``retracker``."""

import importlib

import pytest
import torch

import retracker
from retracker.data import safe_pickle
from retracker.models.descriptor import FeatureBooster


def test_public_names_are_there_and_not_shadowed_by_the_modules_of_commands():
    for name in ("match", "track"):
        importlib.import_module(f"retracker.commands.{name}")
    assert all(callable(getattr(retracker, name)) and name in dir(retracker) for name in retracker.__all__)
    assert not hasattr(retracker, "nothing_of_the_kind")


@pytest.mark.skipif(not torch.backends.mkl.is_available(), reason="torch computes without MKL here")
def test_a_product_rounds_the_same_wherever_its_numbers_lie_in_memory():
    """MKL keeps to that on every processor once the package has set MKL_CBWR."""
    generator = torch.Generator().manual_seed(0)
    rows, matrix = torch.randn(104, 200, generator=generator), torch.randn(200, 64, generator=generator)
    for offset in range(17):
        elsewhere = torch.empty(rows.numel() + offset)[offset:].view_as(rows).copy_(rows)
        assert torch.equal(elsewhere @ matrix, rows @ matrix)


def test_names_that_scripts_outside_rely_on_are_called_as_the_contract_says():
    booster = FeatureBooster.from_preset("SIFT+Boost-F").eval()
    descriptors, keypoints = torch.rand(2, 5, 128), torch.rand(2, 5, 4)
    for mask in (None, torch.ones(2, 5, dtype=torch.bool)):
        assert booster(descriptors, keypoints, mask).shape == (2, 5, 128)
    assert callable(safe_pickle.load)
