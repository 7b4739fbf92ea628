"""What all tests share: the real configuration, a tiny net, two small clips."""

import gc
import pickle
from contextlib import suppress
from copy import deepcopy
from functools import cache
from importlib import import_module
from pathlib import Path

import retracker  # noqa: F401 -- before torch, so that MKL rounds alike with any number of threads

# isort: split
import pytest
import torch
from huggingface_hub import hf_hub_download
from hydra import compose, initialize_config_dir
from hydra._internal.config_loader_impl import ConfigLoaderImpl
from hydra.core.override_parser.overrides_parser import OverridesParser
from hydra.errors import HydraException
from hypothesis import HealthCheck, settings
from omegaconf import OmegaConf

from retracker import configuration
from retracker.checkpoint import build_net
from retracker.checkpoint.pretrained import DOWNLOAD_ERRORS
from retracker.data.datasets.synthetic import Synthetic
from retracker.geometry.coords import rescale
from retracker.types import stack

CONFIGS = Path(__file__).parents[1] / "configs"
# Folders and files whose tests train, or drive a window.
LONG = {"training", "parts", "detection", "demo", "napari_plugin", "test_wheel.py", "test_notebooks.py"}

# The same examples in every run, however busy the machine. `--hypothesis-profile thorough` looks further.
settings.register_profile(
    "quick",
    max_examples=50,
    derandomize=True,
    database=None,
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow, HealthCheck.function_scoped_fixture],
)
settings.register_profile("thorough", settings.get_profile("quick"), max_examples=2000, derandomize=False)
settings.load_profile("quick")


def pytest_addoption(parser):
    parser.addoption("--slow", action="store_true", help="also run tests that take longer than a minute")


def pytest_configure(config):
    config.option.loadscopereorder = False  # xdist would start with the files that have most tests
    gc.set_threshold(20_000)  # else a tenth of the time goes into scanning the objects of imported modules


def pytest_unconfigure():
    gc.unfreeze()  # else extension modules report leaks


def pytest_collection_modifyitems(config, items):
    gc.freeze()
    # The longest files first, so that parallel processes end together.
    with_slow_tests = {item.path for item in items if item.get_closest_marker("slow")}
    items.sort(key=lambda item: (item.path not in with_slow_tests, LONG.isdisjoint(item.path.parts[-2:])))
    slow = pytest.mark.skip(reason="takes longer than a minute: run with --slow")
    gpu = pytest.mark.skip(reason="needs a CUDA device, and torch sees none")
    for item in items:
        if item.get_closest_marker("slow") and not config.getoption("--slow"):
            item.add_marker(slow)
        if item.get_closest_marker("gpu") and not torch.cuda.is_available():
            item.add_marker(gpu)


@pytest.fixture(scope="session", autouse=True)
def uncached_compose():
    """Compose each choice of groups once and override values on copies: Hydra takes 0.4 s for each call."""
    original = configuration._compose
    # Pickled: a deep copy takes eight times as long.
    cached = cache(lambda _folder, name, *choices: pickle.dumps(original(name, choices)))

    def compose_copy(name, words):
        folder = configuration.config_dir()
        with suppress(HydraException):  # mistakes take the usual way
            parsed = OverridesParser.create().parse_overrides(list(words))
            if not any(each.is_sweep_override() or each.is_hydra_override() for each in parsed):
                choices = [each.input_line for each in parsed if (folder / each.key_or_group).is_dir()]
                cfg = pickle.loads(cached(folder, name, *choices))
                values = [each for each in parsed if each.input_line not in choices]
                ConfigLoaderImpl._apply_overrides_to_config(values, cfg)
                return cfg
        return original(name, words)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(configuration, "_compose", compose_copy)
        yield original


@pytest.fixture(scope="session", autouse=True)
def detectors_built_once():
    """Reading a detector draws a whole ResNet's random weights, only to overwrite them: copy the first."""
    built = {}

    def build_copy(config):
        key = repr(config), torch.get_default_dtype(), torch.get_default_device()
        if key not in built:
            built[key] = pickle.dumps(build_net(config))
        torch.rand(())  # as building does, it uses up random numbers
        return pickle.loads(built[key])

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("retracker.detection.files.build_net", build_copy)
        yield


@pytest.fixture(autouse=True)
def restore_threads():
    """A number of threads that a test sets ends with it: later sums would round otherwise, and forks hang."""
    before = torch.get_num_threads()
    yield
    torch.set_num_threads(before)


@pytest.fixture(scope="session")
def from_hub():
    """A function that gives a file of the Hugging Face hub, and skips the test if there is no getting it."""

    @cache
    def fetch(hub_id, name):
        for cached in (True, False):
            with suppress(*DOWNLOAD_ERRORS):
                return Path(hf_hub_download(hub_id, name, local_files_only=cached))
        return None

    def file(hub_id, name="model.safetensors"):
        return fetch(hub_id, name) or pytest.skip(
            f"needs {hub_id}, and the Hugging Face hub cannot be reached"
        )

    return file


@pytest.fixture
def shallow(monkeypatch):
    """Vision transformers have one block, which shows all that twelve would."""
    timm = import_module("timm")  # takes seconds, which most tests need not wait

    def create(name, original=timm.create_model, **options):
        return original(name, **options | ({"depth": 1} if name.startswith("vit") else {}))

    monkeypatch.setattr(timm, "create_model", create)


@pytest.fixture
def cfg():
    """The configuration of ``python -m retracker.train``, with nothing overridden."""
    with initialize_config_dir(str(CONFIGS), version_base="1.3"):
        yield compose("train")


@pytest.fixture(scope="session")
def tiny_net():
    """The tiny net with random weights, and where building it left torch's random numbers."""
    with initialize_config_dir(str(CONFIGS), version_base="1.3"):
        config = OmegaConf.to_container(compose("train").model, resolve=True)
    torch.manual_seed(0)
    return build_net(config), torch.get_rng_state()


@pytest.fixture
def net(tiny_net):
    """A copy of that net: the same in every test."""
    torch.set_rng_state(tiny_net[1])
    return deepcopy(tiny_net[0])


@pytest.fixture(scope="session")
def batch():
    """Two easy clips of 5 frames, 64 x 64, with 7 points each."""
    clips = Synthetic(length=2, difficulty="easy", num_frames=5, num_points=7, size=64, seed=0)
    return stack([clips[0], clips[1]])


@pytest.fixture
def model(net):
    """The tiny net at a small working size, its layers of zeros shaken: with them much holds for nothing."""
    generator = torch.Generator().manual_seed(1)
    with torch.no_grad():
        for parameter in net.parameters():
            if parameter.requires_grad:
                parameter += 0.02 * torch.randn(parameter.shape, generator=generator)
    net.image_size = 64
    return net.eval()


@pytest.fixture(scope="session")
def sample():
    """An easy clip of 6 frames, 64 x 64, with 9 points born at various frames."""
    return Synthetic(length=1, difficulty="easy", num_frames=6, num_points=9, size=64, seed=3)[0]


@pytest.fixture
def queries(sample):
    """The sample's queries as one table (t, x, y). Float[N 3]"""
    return torch.cat([sample.queries.frame[:, None].float(), sample.queries.xy], dim=-1)


@pytest.fixture(scope="session")
def wide(sample):
    """The clip at another size and shape than the net works at, and a function that moves points there."""
    frames = torch.nn.functional.interpolate(sample.video.float(), (72, 120), mode="bilinear").to(torch.uint8)
    return frames, lambda xy: rescale(xy, (64, 64), (72, 120))
