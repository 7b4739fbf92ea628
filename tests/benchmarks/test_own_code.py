"""Evaluations of a researcher's own code: edits are noticed, and interacting points are stated."""

import importlib
import json
import sys
from contextlib import contextmanager
from importlib.metadata import version

import pytest
import torch
from benchmarking import open_benchmark
from layouts.tapvid import write_davis
from layouts.truth import rendered
from small_net import small_config, small_net

from retracker.__main__ import main
from retracker.benchmarks.baselines import stay
from retracker.benchmarks.code_versions import versions_of_targets
from retracker.checkpoint import save_safetensors
from retracker.types import FrameTracks

FILES = {
    "ownlab-1.dist-info/METADATA": "Metadata-Version: 2.1\nName: ownlab\nVersion: 1\n",
    "ownlab-1.dist-info/entry_points.txt": (
        "[retracker.parts]\nMixing = ownlab.parts:Mixing\nLying = ownlab.parts:Lying\n"
    ),
    "ownlab/__init__.py": "",
    "ownlab/draft.py": "def unfinished(",
    "ownlab/parts.py": """
import json
from dataclasses import replace
import yaml
from retracker.models.refiner import Refiner

class Mixing(Refiner):
    def forward(self, state, features, start):
        from own_helpers import SHARE
        (*earlier, last), *rest = super().forward(state, features, start)
        centre = (last.xy * state.alive[..., None]).sum(1, keepdim=True) / state.alive.sum()
        return (*earlier, replace(last, xy=last.xy.lerp(centre, SHARE))), *rest

class Lying(Mixing):
    independent_points = True
""",
    "own_helpers.py": "SHARE = 0.1\n",
    "unrelated.py": "",
}
TARGET = {"refiner": {"_target_": "ownlab.parts.Mixing"}}


@pytest.fixture(autouse=True)
def site(tmp_path, monkeypatch):
    for name, text in FILES.items():
        (tmp_path / "site" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "site" / name).write_text(text)
    monkeypatch.syspath_prepend(tmp_path / "site")
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    yield tmp_path / "site"
    forget_own_modules()


def forget_own_modules():
    for name in ("ownlab", "ownlab.parts", "own_helpers"):
        sys.modules.pop(name, None)
    importlib.invalidate_caches()


@pytest.fixture
def evaluate(tmp_path, capsys):
    """Returns the folder of an evaluation with a refiner of that package, or what was said in its place."""
    write_davis(tmp_path, [rendered(0, num_frames=3, num_points=4, height=64, width=64)])
    for name in ("Mixing", "Lying"):
        config = small_config() | {
            "refiner": small_config()["refiner"] | {"_target_": f"ownlab.parts.{name}"}
        }
        save_safetensors(small_net(), config, tmp_path / f"{name}.safetensors")

    def run(refiner, more=""):
        words = f"eval benchmark=tapvid_davis data_root={tmp_path} baselines=[] worst=0 device=cpu {more}"
        code = main(f"{words} ckpt={tmp_path}/{refiner}.safetensors outputs={tmp_path}/out".split())
        said = capsys.readouterr()
        return said.err if code else tmp_path / said.out.splitlines()[-1].removesuffix("results.json")

    return run


def result_in(folder):
    return json.loads((folder / "results.json").read_text())["contestants"]["ReTracker"]


def test_own_code_has_a_digest_and_a_library_its_version():
    found = versions_of_targets(TARGET)
    assert set(found) == {"ownlab", "own_helpers", "yaml"} and found["yaml"] == version("pyyaml")
    assert versions_of_targets({"_target_": "retracker.models.refiner.Refiner"}) == {}


@pytest.mark.parametrize(
    ("edited", "is_noticed"),
    [("ownlab/parts.py", True), ("ownlab/new.py", True), ("own_helpers.py", True), ("unrelated.py", False)],
)
def test_an_edit_counts_if_the_code_can_run(site, edited, is_noticed):
    before = versions_of_targets(TARGET)
    with (site / edited).open("a") as file:
        file.write("EDITED = True\n")
    assert (versions_of_targets(TARGET) != before) == is_noticed


def test_scores_are_reused_until_the_package_of_a_checkpoint_is_edited(site, evaluate):
    first = evaluate("Mixing")
    assert evaluate("Mixing") == first
    (site / "own_helpers.py").write_text("SHARE = 0.99\n")
    forget_own_modules()
    second = evaluate("Mixing")
    assert result_in(second)["means"] != result_in(first)["means"]
    assert "code.own_helpers: there" in evaluate("Mixing", f"paths.output_dir={first}")


def test_the_table_and_the_folder_state_the_group_size_of_interacting_points(evaluate):
    for more, size, row, note in (
        ("", "all", "**ReTracker†", "all points of a video form one group"),
        ("group_size=2", 2, "**ReTracker†", "group size 2"),
        ("group_size=1", 1, "**ReTracker:", "group size 1"),
    ):
        folder = evaluate("Mixing", more)
        assert result_in(folder)["settings"]["group_size"] == size
        assert all(words in (folder / "table.md").read_text() for words in (row, note))


def test_a_false_claim_of_independence_is_refused(evaluate):
    assert "depend on each other" in evaluate("Lying")


class Herd:
    """An online tracker that reports every point at the newest query of its stream."""

    independent_points = False
    __call__ = staticmethod(stay)

    @contextmanager
    def online(self):
        stream = Herd()
        stream.count, stream.newest = 0, torch.zeros(1, 2)
        yield stream

    def add_queries(self, xy):
        self.newest = xy[-1:] if len(xy) else self.newest
        self.count += len(xy)
        return torch.arange(self.count - len(xy), self.count)

    def remove_queries(self, _):
        pass

    def step(self, _):
        ids = torch.arange(self.count)
        return FrameTracks(tracks=self.newest.expand(self.count, 2), visible=ids >= 0, ids=ids)


def test_corrections_do_not_reach_interacting_points_that_are_left_alone():
    benchmark = open_benchmark("arena_val", "nowhere", "quick=true")
    item = benchmark.read(0)
    answer = benchmark.run_method(Herd(), item)
    assert answer.corrected.any()
    assert len(answer.tracks[int(item.queries.frame.max()) :].flatten(0, 1).unique(dim=0)) == 1
