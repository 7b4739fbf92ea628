from functools import cache

import pytest
from benchmark_files import WRITERS
from small_net import save_small_net


@pytest.fixture(scope="session")
def root_of(tmp_path_factory):
    """The folder of a benchmark's files, written once; empty for a rendered benchmark."""

    @cache
    def written(name):
        root = tmp_path_factory.mktemp("files")
        WRITERS.get(name, lambda _: None)(root)
        return root

    return written


@pytest.fixture(scope="session")
def small_ckpt(tmp_path_factory):
    return save_small_net(tmp_path_factory.mktemp("net"))
