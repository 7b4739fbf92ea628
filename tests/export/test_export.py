"""An exported tracker gives the net's tracks, in another runtime and from the very same state."""

import copy
import json
import os
import shutil
import subprocess
import sys
from functools import partial
from importlib.util import find_spec

import numpy as np
import pytest
import torch
from small_net import small_dino_net

from retracker.__main__ import main
from retracker.export.check import Clip, FrameAnswers, check_graph, differences
from retracker.export.graph import FORMAT, FrameStep, export
from retracker.tracking.online import OnlineTracker

POINTS = 4
CLOSE = {"atol": 1e-3, "rtol": 0}  # px and shares: what is promised
os.environ.setdefault("ORT_DISABLE_TELEMETRY", "1")  # importorskip loads ONNX Runtime before our code does


@pytest.fixture
def small(model):
    """The net with one iteration for each level, which is traced faster."""
    for level in model.refiner.levels:
        level.iterations = 1
    model.refiner.level_of_iteration = (0, 1, 2)
    return model


@pytest.fixture(scope="session")
def folder(tmp_path_factory):
    return tmp_path_factory.mktemp("exported")


@pytest.fixture
def exported(small, folder, monkeypatch):
    """The folder with the graph of ``small``, made once; skips where the packages are missing."""
    for package in ("onnx", "onnxscript", "onnxruntime"):
        pytest.importorskip(package, reason="needs retracker[export]")
    if not (folder / "track.json").exists():
        # Most of the time would go into making the graph quicker.
        monkeypatch.setattr(torch.onnx, "export", partial(torch.onnx.export, optimize=False))
        export(small, folder, height=48, width=64, points=POINTS)
    return folder


@pytest.fixture
def tracker(exported):
    return pytest.importorskip("retracker.export.runtime").ExportedTracker(exported / "track.onnx", threads=1)


@pytest.fixture(scope="session")
def frames(sample):
    return sample.video[:, :, :48]


def test_a_frame_of_plain_tensors_is_a_step_of_the_net_in_every_runtime(small, exported, tracker, frames):
    """The module to the bit; what was exported of it as closely as promised."""
    step, program = FrameStep(small, 48, 64, POINTS), torch.export.load(exported / "track.pt2").module()
    xy = torch.tensor([[20.0, 30.0], [40.0, 12.0], [1.0, 47.5], [63.0, 2.0]])
    state, ours = list(step.start().values()), None
    for t, frame in enumerate(frames):
        inputs = (frame, xy, torch.tensor([0, 0, 2, 4]) == t, *state)
        with torch.no_grad():
            outputs, loaded = step(*inputs), program(*inputs)
            net, ours = small.step(small.encode(frame[None]), ours, xy[None], inputs[2][None])
        answers, alive = tracker.answer(*(x.numpy() for x in inputs)), outputs[3]
        for mine, theirs in zip(outputs, (net.xy, net.visible, net.confidence), strict=False):
            assert torch.equal(mine[alive], theirs[0, alive])
        for mine, torchs, theirs in zip(outputs, loaded, answers, strict=True):
            assert torch.from_numpy(theirs).dtype == mine.dtype
            for other in (torchs, torch.from_numpy(theirs)):
                torch.testing.assert_close(mine[alive].float(), other[alive].float(), **CLOSE)
        state = list(outputs[3:])


def test_the_exported_tracker_is_the_online_tracker(small, tracker, frames):
    online = OnlineTracker(small, image_size=(48 * 64) ** 0.5, group_size=POINTS, subpixel=False)
    arrivals = {0: [[20.0, 30.0], [40.0, 12.0], [9.0, 9.0]], 2: [[50.0, 40.0]], 4: [[30.0, 20.0]]}
    for t, frame in enumerate(frames):
        for each in (tracker, online):
            if t == 3:
                each.remove_queries([1])
            each.add_queries(np.reshape(arrivals.get(t, []), (-1, 2)))
        expected = online.step(frame)
        found = tracker.step(frame.numpy() if t % 2 else frame.permute(1, 2, 0).numpy())
        assert found.ids.tolist() == expected.ids.tolist()
        # Each goes on from its own state, and random weights magnify what rounding differs by.
        np.testing.assert_allclose(found.tracks, expected.tracks, atol=2e-2)
        np.testing.assert_allclose(found.confidence, expected.confidence, atol=1e-3)
    tracker.reset()
    assert tracker.add_queries([[1.0, 1.0]]).tolist() == [0]
    assert tracker.step(frames[0].numpy()).ids.tolist() == [0]


def test_a_removed_point_is_dead_in_the_graph(tracker, frames, monkeypatch):
    names, given = [entry["name"] for entry in tracker.about["inputs"]], []
    answer = tracker.answer
    monkeypatch.setattr(tracker, "answer", lambda *inputs: given.append(inputs) or answer(*inputs))
    tracker.add_queries([[20.0, 30.0], [40.0, 12.0], [9.0, 9.0]])
    tracker.step(frames[0].numpy())
    tracker.remove_queries([1])
    for frame in frames[1:3]:
        tracker.step(frame.numpy())
        assert given[-1][names.index("state_alive")].tolist() == [True, False, True, False]


def test_the_description_says_what_goes_in_and_out(small, exported):
    about = json.loads((exported / "track.json").read_text())
    state = [entry["name"].removeprefix("state_") for entry in about["inputs"][3:]]
    assert about["outputs"] == ["tracks", "visible", "confidence", *(f"next_{name}" for name in state)]
    assert about["inputs"][0] == {"name": "frame", "dtype": "uint8", "shape": [3, 48, 64]}
    assert (about["format"], about["points"]) == (FORMAT, POINTS)
    assert about["weights"] == OnlineTracker(small).snapshot()["weights"]
    assert sorted(path.name for path in exported.iterdir()) == ["track.json", "track.onnx", "track.pt2"]


@pytest.mark.parametrize(
    ("act", "message"),
    [
        (lambda t: t.add_queries([[65.0, 1.0]]), r"query 0 at \(65, 1\) lies outside the frame of 64 x 48"),
        (lambda t: t.add_queries([[1.0, 1.0], [np.nan, 1.0]]), "query 1"),
        (lambda t: t.add_queries([1.0, 1.0]), r"shape \(N, 2\)"),
        (lambda t: t.add_queries(np.ones((5, 2))), "cannot follow 5 more points: 4 of 4 slots are free"),
        (lambda t: t.remove_queries([3]), "point 3 is not being followed"),
        (lambda t: t.step(np.zeros((3, 64, 64), np.uint8)), "expected a uint8 frame of 64 x 48 px"),
        (lambda t: t.step(np.zeros((3, 48, 64), np.float32)), "got float32"),
    ],
)
def test_what_the_exported_tracker_cannot_do_is_said(tracker, act, message):
    with pytest.raises(ValueError, match=message):
        act(tracker)


def test_the_exported_tracker_reads_its_format_alone_and_needs_no_torch(tracker, tmp_path):
    (tmp_path / "track.json").write_text('{"format": 99}')
    with pytest.raises(ValueError, match="expected an export of format 1, got 99"):
        type(tracker)(tmp_path / "track.onnx")
    code = "import retracker.export.runtime, sys; sys.exit('torch' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["--height", "8"], "height: expected at least 32, got 8"),
        (["--points", "0"], "points: expected at least 1, got 0"),
        (["--ckpt", "nosuch"], "there is no checkpoint 'nosuch'"),
        (["--video", "nosuch.mp4"], "nosuch.mp4"),
    ],
)
def test_a_mistake_is_one_line_and_exit_code_2(tmp_path, capsys, arguments, message):
    pytest.importorskip("onnxruntime")
    assert main(["export", *arguments, "--frames", "2", "--out", str(tmp_path)]) == 2
    said = capsys.readouterr().err
    assert message in said and said.count("\n") == 1 and list(tmp_path.iterdir()) == []


@pytest.mark.parametrize("package", ["onnx", "onnxscript", "onnxruntime"])
def test_a_missing_package_is_named_with_its_extra(tmp_path, capsys, monkeypatch, package):
    monkeypatch.setitem(sys.modules, package, None)
    assert main(["export", "--out", str(tmp_path)]) == 2
    [said] = capsys.readouterr().err.splitlines()
    assert package in said and said.endswith('pip install "retracker[export]"')


def test_the_check_tells_the_exported_net_from_a_changed_one(small, exported, frames):
    clip = Clip("clip", frames[:3], torch.tensor([[20.0, 30.0]] * POINTS), torch.tensor([0, 0, 0, 1]))
    [same] = check_graph(small, exported / "track.onnx", [clip])
    changed = copy.deepcopy(small)
    for parameter in changed.refiner.parameters():
        parameter.data += 0.05
    [other] = check_graph(changed, exported / "track.onnx", [clip])
    assert same.stepwise.fine and not other.stepwise.fine


def test_differences_of_occluded_points_are_reported_apart():
    exported_xy = np.array([[0.0, 0.0005], [0.25, 0.0], [0.0, 4.0]])
    visible = np.array([True, True, False])
    frame = FrameAnswers(np.zeros((3, 2)), visible, np.ones(3), exported_xy, np.array([1.0, 1.0, 0.5]))
    assert vars(differences([frame])) == {
        "visible_px": 0.25,
        "hidden_px": 4,
        "confidence": 0.5,
        "within": 0.5,
    }


@pytest.mark.slow
def test_the_command_exports_the_packaged_weights_and_finds_them_equal(tmp_path, capsys):
    pytest.importorskip("onnxruntime")
    size = ["--height", "96", "--width", "128", "--points", "16", "--frames", "8"]
    assert main(["export", *size, "--out", str(tmp_path)]) == 0
    assert "checked: equal" in capsys.readouterr().out


@pytest.mark.parametrize(("given", "seen"), [({}, "1"), ({"ORT_DISABLE_TELEMETRY": "0"}, "0")])
def test_telemetry_is_off_before_onnxruntime_is_imported_unless_the_user_wants_it(tmp_path, given, seen):
    (tmp_path / "onnxruntime.py").write_text("import os; print(os.environ.get('ORT_DISABLE_TELEMETRY'))")
    copied = shutil.copy(find_spec("retracker.export.runtime").origin, tmp_path)
    others = {name: value for name, value in os.environ.items() if name != "ORT_DISABLE_TELEMETRY"}
    assert subprocess.check_output([sys.executable, copied], env=others | given, text=True).strip() == seen


@pytest.mark.slow
@pytest.mark.usefixtures("shallow")
def test_a_graph_runs_dinov2_on_every_frame_whatever_the_weights_store(frames, tmp_path):
    pytest.importorskip("onnxruntime", reason="needs retracker[export]")
    net = small_dino_net(every=4)
    export(net, tmp_path, height=48, width=64, points=POINTS)
    clip = Clip("clip", frames[:3], torch.tensor([[20.0, 30.0]] * POINTS), torch.tensor([0, 0, 0, 1]))
    [check] = check_graph(net, tmp_path / "track.onnx", [clip])
    assert check.stepwise.fine and check.alone.fine
