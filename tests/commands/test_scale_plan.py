"""A plan follows from fitted costs, and those from what was measured."""

import json
from dataclasses import replace
from itertools import product

import pytest
from scale_plan import CostModel, Settings, main, show_fit, terms

TRUE = (0.02, 0.003, 0.5, 1.0, 1e-4, 2e-3)  # s for each term
PER_FRAME = (0, 0.01, 0, 0, 0, 0)
RUN = Settings(frames=10, points=1, size=1, global_batch=16, overlap=0.5)  # 0.1 s a clip with PER_FRAME


def reports(weights, spread=0.0):
    """What would be measured with these costs; the last size is held out."""
    found = []
    for px, frames, points in (*product((96, 256, 512), (4, 16), (16, 256)), (160, 6, 32)):
        seconds = terms(1, frames, points, px**2) @ weights
        setting = {"batch": 1, "frames": frames, "points": points, "height": px, "width": px}
        parts = {"data, one process": 2 * seconds, "encode": seconds / 2, "backward": seconds / 2}
        memory = {"weights and optimiser MiB": 1048.0, "gradients to reduce MiB": 1000.0}
        report = {"setting": setting | {"device": "cpu", "precision": "32-true"}, "spread": spread}
        report["seconds"] = parts | {"optimiser": 0.01, "average": 0.0}
        found.append(report | {"memory": memory | {"saved for backward MiB": 1e4 * seconds}})
    return found


def test_costs_are_found_again_and_predict_sizes_that_were_held_out(capsys):
    measured = reports(TRUE)
    model = CostModel(measured)
    assert model.weights["passes"] == pytest.approx(TRUE, rel=1e-6) and measured[-1] not in model.reports
    assert abs(model.error("passes", measured[-1])) < 1e-6
    show_fit(measured)
    assert "passes: fixed 0.02, F 0.003, FA 0.5, FAA 1, FN 0.0001, FNA 0.002; at" in capsys.readouterr().out


@pytest.mark.parametrize(("gpus", "bytes_per_second"), [(1, 200e9), (8, 200e9), (16, 20e9)])
def test_a_step_is_computing_and_the_part_of_the_ring_that_is_not_hidden(gpus, bytes_per_second):
    ring, model = 2 * (gpus - 1) / gpus * 1000 * 2**20 / bytes_per_second, CostModel(reports(PER_FRAME))
    assert model.plan(gpus, replace(RUN, overlap=0)).network == pytest.approx(ring)
    plan = model.plan(gpus, RUN)
    assert plan.network == pytest.approx(max(0, ring - 0.025))  # hidden: half of the backward pass
    assert plan.compute == pytest.approx(0.1 * 16 / gpus)  # what does not fit at once is accumulated
    assert plan.step == pytest.approx(plan.compute + plan.network + 0.01)
    assert plan.memory_gib == pytest.approx(2) and plan.limit == "computing"


def test_more_gpus_wait_longer_for_the_slowest():
    plans = [CostModel(reports(PER_FRAME, spread=0.1)).plan(gpus, RUN) for gpus in (1, 4, 16)]
    one, few, many = (plan.stragglers / plan.compute for plan in plans)
    assert 0 == one < few < many


@pytest.mark.parametrize(
    ("words", "code", "expected"),
    [
        ("gpus=8,16 size=768", 0, ("extrapolation", "computing", "measured on: cpu")),
        ("global_batch=12", 2, ["multiple of gpus x batch, 8 x 1, got 12"]),
        *((word, 2, [word]) for word in ("gpus=0", "gpus=x", "frame=3", "size=-1", "points")),
    ],
)
def test_the_tool_plans_or_names_a_mistake(words, code, expected, tmp_path, capsys):
    (file := tmp_path / "scale.json").write_text(json.dumps({"reports": reports(TRUE)}))
    assert main(["--plan", str(file), "memory_gb=9999", *words.split()]) == code
    said = capsys.readouterr()
    assert all(text in (said.err if code else said.out) for text in expected)
