"""What a researcher changes in ``models/`` takes effect in track, match and eval, as in training."""

import inspect
from dataclasses import replace

import pytest
import torch
from skimage import data

from retracker import Grid, load, match, track
from retracker.benchmarks.methods import load_method
from retracker.configuration import compose_config
from retracker.cpu.accelerate import accelerate, has_avx2
from retracker.models import coarse, ops, refiner
from retracker.models.backbones import xfeat
from retracker.models.memory import Memory

pytestmark = [
    pytest.mark.skipif(not has_avx2(), reason="on this CPU nothing is accelerated"),
    pytest.mark.filterwarnings("ignore:.*differs from its kernel"),
]
PHOTO = torch.from_numpy(data.astronaut()).permute(2, 0, 1)
VIDEO = torch.stack([PHOTO[:, 50 + t : 146 + t, 130 + 3 * t : 258 + 3 * t] for t in range(3)])
QUERIES = Grid(2).queries((96, 128))
NATIVE = (96 * 128) ** 0.5  # without resizing, which the backend rounds differently


def after(owner, name, change):
    """An edit: a function goes on to change what it returned."""
    original = getattr(owner, name)
    return owner, name, lambda *arguments: change(original(*arguments))


def shifted(returned):
    estimates, *others = returned
    return [replace(estimate, xy=estimate.xy + 3) for estimate in estimates], *others


EDITS = {
    "refiner": after(refiner.RefinerLevel, "forward", shifted),
    "matcher": after(coarse.CoarseMatcher, "_belief", lambda logits: logits - 3),
    "trunk": after(xfeat.Trunk, "deep", lambda cells: cells.roll(1, -1)),
    "lateral layers": after(xfeat.Lateral, "forward", lambda maps: (maps[0], maps[1].roll(1, -1))),
    "finest level": after(xfeat.XFeat, "pyramid", lambda x: x.map(lambda cells: cells.roll(1, -1))),
    "memory": after(Memory, "push", torch.zeros_like),
    "constant of the refiner": (refiner, "PEAK_SHARPNESS", 0.0),
    "constant of the backbone": (xfeat, "COARSE_NORM", 0.1),
    "operator": after(ops, "peak_features", torch.zeros_like),
    # A mild edit: mirrored windows mislead the refiner so much that rounding decides where a point ends.
    "inside an operator": after(ops, "interpolate_windows", lambda cells: cells / 2),
}


def tracked(net):
    result = track(net, VIDEO, QUERIES, image_size=NATIVE, subpixel=False)
    return torch.cat([result.tracks, 10 * result.confidence[..., None]], dim=-1)


@pytest.mark.parametrize("edit", EDITS)
def test_tracks_are_those_of_the_edited_network(edit, monkeypatch):
    net = load("tiny")
    before = tracked(net)
    monkeypatch.setattr(*EDITS[edit])
    accelerated = tracked(net)
    net.fast_cpu = False
    expected = tracked(net)
    assert (accelerated - expected).abs().max() < 0.1 * (before - expected).abs().max()


def test_matches_are_those_of_the_edited_network(monkeypatch):
    def matched():
        options = {"image_size": 96, "subpixel": False, "rectify": False, "match_threshold": 0}
        return match(load("tiny"), VIDEO[0], VIDEO[2], QUERIES[:, 1:], **options).points_b

    before = matched()
    monkeypatch.setattr(*EDITS["refiner"])
    assert (matched() - before).min() > 1


def test_an_evaluation_runs_the_edited_network(monkeypatch):
    overrides = ["device=cpu", "image_size=96", "tracking.patches.enabled=false"]
    tracker = load_method(compose_config("eval", overrides).tracker).method
    before = tracker(VIDEO, QUERIES).tracks
    monkeypatch.setattr(*EDITS["refiner"])
    assert (tracker(VIDEO, QUERIES).tracks - before)[1:].min() > 1


@pytest.mark.filterwarnings("error")
def test_an_edited_operator_is_named(monkeypatch):
    monkeypatch.setattr(*EDITS["inside an operator"])
    with pytest.warns(RuntimeWarning, match=r"models\.ops\.correlation differs from its kernel"):
        tracked(load("tiny"))


@pytest.mark.filterwarnings("error")
def test_no_operator_of_the_released_code_is_taken_for_edited():
    track(load("tiny"), VIDEO, QUERIES, image_size=96)


@pytest.mark.filterwarnings("error")
def test_an_edit_to_a_rare_branch_of_an_operator_is_noticed(tmp_path, monkeypatch):
    source = inspect.getsource(ops.attention).replace(
        "    return", "    q = 2 * q if len(q) > 1000 else q\n    return"
    )
    (tmp_path / "edited.py").write_text(source.removeprefix("@operator\n"))
    scope = vars(ops).copy()
    exec(compile((tmp_path / "edited.py").read_text(), str(tmp_path / "edited.py"), "exec"), scope)
    monkeypatch.setattr(ops.attention, "__wrapped__", scope["attention"])
    with pytest.warns(RuntimeWarning, match=r"ops\.attention differs"):
        accelerate(load("tiny"))


def test_all_slots_are_computed_where_torch_multiplies():
    net = load("tiny")
    assert accelerate(net).rows_are_independent
    net.coarse.query_blocks[0].attention.backend = "linear"
    assert not accelerate(net).rows_are_independent
