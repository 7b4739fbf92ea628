"""The cost of a training step adds up, and can be compared with what it was."""

import json

import pytest
import torch
from profilers.step_cost import main
from small_net import SMALL_MODEL
from traced_graphs import TracedGraphs, as_on_a_gpu

SMALL = (
    *("+experiment=tracking", "trainer=cpu", "data.batch_size=1", "data.train.synthetic.size=64"),
    *("data.train.synthetic.num_frames=3", "data.train.synthetic.num_points=4"),
    *SMALL_MODEL,
)
OUTER = ("encode", "coarse", "refiner", "memory", "loss", "forward, rest")


@pytest.fixture(scope="module")
def report(tmp_path_factory):
    path = tmp_path_factory.mktemp("cost") / "before.json"
    assert main(["--repeats", "1", "--json", str(path), *SMALL]) == 0
    return path


def test_the_parts_make_up_the_step_and_operations_and_memory_are_counted(report):
    found = json.loads(report.read_text())
    seconds = found["seconds"]
    parts = [seconds[name] for name in (*OUTER, "backward", "optimiser", "average")]
    assert min(*parts, seconds["data, one process"]) > 0
    assert sum(parts) <= seconds["step"] * (1 + 1e-6)  # between parts, others may have had the processor
    assert seconds["refiner, level 0"] + seconds["refiner, level 1"] < seconds["refiner"]
    assert seconds["encode, backbone"] < seconds["encode"]
    assert found["setting"] | {"frames": 3, "points": 4, "height": 64, "width": 64} == found["setting"]

    operations, memory = found["operations"], found["memory"]
    # The backward pass of a matrix product is two of them; the frozen backbone has none.
    learnt = operations["step"] - operations["backward"] - operations["encode, backbone"]
    assert learnt < operations["backward"] < 2 * (operations["step"] - operations["backward"])
    assert 0 < memory["saved for backward MiB"] < memory["peak MiB"]
    assert memory["weights and optimiser MiB"] > 4 * memory["gradients to reduce MiB"] > 0


def test_a_report_beside_an_earlier_one_says_what_is_not_the_same(report, capsys):
    assert main(["--repeats", "1", "--against", str(report), *SMALL, "data.batch_size=2"]) == 0
    said = capsys.readouterr().out
    assert "now / before" in said and "not the same setting: batch was 1, is 2" in said


def test_a_wrong_file_is_one_line_and_exit_code_2(tmp_path, capsys):
    (tmp_path / "other.json").write_text("{}")
    assert main(["--against", str(tmp_path / "other.json"), *SMALL]) == 2
    assert "benchmark --train --json" in capsys.readouterr().err


def test_a_gpu_times_each_way_to_take_a_whole_step(tmp_path, monkeypatch):
    monkeypatch.setattr("profilers.step_cost.CudaGraphs", TracedGraphs)
    monkeypatch.setattr(torch, "compile", lambda function, **_: function)
    with as_on_a_gpu():
        assert main(["--repeats", "1", "--json", str(tmp_path / "ways.json"), *SMALL]) == 0
    rates = json.loads((tmp_path / "ways.json").read_text())["rates"]
    assert all(rates[f"clips per second, {way}"] > 0 for way in ("plain", "replayed", "fused"))


def test_a_folder_without_cotracker_is_named(tmp_path, capsys):
    assert main(["--repeats", "1", "--cotracker", str(tmp_path), *SMALL]) == 2
    assert "expected a copy of facebookresearch/co-tracker" in capsys.readouterr().err
