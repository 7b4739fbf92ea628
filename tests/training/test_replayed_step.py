"""A step that is replayed computes what the plain one does, or else it is not replayed."""

import random
import threading
from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import numpy as np
import pytest
import torch
from pytorch_lightning.callbacks import Timer
from small_training import BESIDE_PAIRS, PAIRS, QUICK, SMALL_NET
from stand_in_gpu import GPU, StandInGpu
from torch._dynamo.backends.common import aot_autograd
from torch._subclasses import FakeTensorMode
from traced_graphs import TracedGraphs
from training_runs import BRIEF, SMALL

from retracker.configuration import build_data, compose_config
from retracker.graphs import CudaGraphs
from retracker.train import build_module
from retracker.training import replay
from retracker.training.clock import ByTheClock
from retracker.training.module import TrackingModule
from retracker.training.replay import Inputs, Replay, differentiate
from retracker.training.replaying import is_worth_fusing, obstacle

SCHEDULED = ("module.supervision.forced_writes_until=1", "+module.loss.starts.occlusion=1")
SCHEDULED += ("+module.loss.ramps.occlusion=2", "data.batch_size=2")
TAUGHT = ("loss@module.loss=self_training", "module.loss.terms.occlusion.taught=[clips]", "data.block=1")
JOINT = ("+experiment=joint", *QUICK, *SMALL_NET, *PAIRS, *BESIDE_PAIRS, "data.fixed_points=true")
TURNED = (*BRIEF, "model=tiny_packaged", "ckpt=tiny", "module.supervision.turn_templates=true")
RECOMPUTED = (*SMALL, "recompute.encode=2", "recompute.follow=1", "model.detach_after=2")


def prepared(*words, num_batches=1):
    """A module whose layers of zeros are shaken, and the first batches of its run."""
    cfg = compose_config("train", words)
    torch.manual_seed(0)
    module, data = build_module(cfg, fresh=True), build_data(cfg)
    with torch.no_grad():
        for weight in module.net.parameters():
            weight += 0.02 * weight.requires_grad * torch.randn_like(weight)
    size = data.batch_size
    return module, [
        data.collate([data.stream[size * i + j] for j in range(size)]) for i in range(num_batches)
    ]


def learnt(net, objective, batch, step=0):
    """The tracks, the loss, its terms, and the gradients of half of it."""
    net.zero_grad()
    prediction, loss, terms = objective(batch, torch.full((), step, device=batch.video.device))
    (loss / 2).backward()
    gradients = {name: weight.grad for name, weight in net.named_parameters() if weight.grad is not None}
    return prediction.tracks, loss, terms, gradients


def assert_as_plain(module, replayed, batch, step=0, **tolerances):
    expected = learnt(module.net, partial(module.objective, module.net), batch, step)
    torch.testing.assert_close(learnt(module.net, replayed, batch, step), expected, **tolerances)


@pytest.mark.parametrize(
    ("words", "num_batches"),
    [(RECOMPUTED, 3), ((*JOINT, *TAUGHT), 6), (TURNED, 3)],
    ids=["recomputed", "clips and pairs", "turned"],
)
def test_a_trace_gives_the_plain_step_of_other_batches_steps_and_weights(words, num_batches):
    module, batches = prepared(*words, *SCHEDULED, num_batches=num_batches)
    replayed = Replay(module.objective, module.net, graphs := TracedGraphs(), fuse=False)
    optimizer = torch.optim.SGD(module.net.parameters(), lr=1e-4)
    for step, batch in enumerate(batches):
        assert_as_plain(module, replayed, batch, step)
        optimizer.step()
    num_shapes = len({(batch.video.shape, batch.flow is None) for batch in batches})
    assert replayed.way == "replayed" and num_shapes < num_batches
    assert graphs.num_captures == sum(range(num_shapes + 1))  # each new one begins the pool anew
    replayed.release()  # as for a validation
    graphs.num_captures = 0
    assert_as_plain(module, replayed, batches[0])
    assert graphs.num_captures == num_shapes


@pytest.mark.usefixtures("shallow")
@pytest.mark.parametrize("model", ["small", "base", "dino"])
def test_the_step_traces_whole_without_numbers(model):
    words = TURNED if model == "dino" else SMALL
    module, [batch] = prepared(*words, f"model={model}", "data.train.synthetic.num_frames=2")
    with FakeTensorMode(allow_non_fake_inputs=True) as fake, torch.autocast("cpu", torch.bfloat16):
        inputs = Inputs(batch=batch.map(fake.from_tensor), step=torch.zeros((), dtype=torch.long))
        outputs = differentiate(module.objective, module.net, inputs)
    assert outputs.gradients.keys() == {name for name, x in module.net.named_parameters() if x.requires_grad}


@pytest.mark.parametrize("words", [(*JOINT, *TAUGHT, "model.refiner.dense=true"), TURNED])
def test_the_host_asks_a_gpu_nothing_in_a_step(words):
    module, batches = prepared(*words, *SCHEDULED, num_batches=3)
    with StandInGpu() as gpu:
        module.to(GPU)
        for batch in batches:
            batch = batch.to(GPU)
            module.compute_loss(batch)  # constants are copied once
            gpu.stalls.clear()
            module.compute_loss(batch)[1].backward()
            assert gpu.stalls == []


@pytest.fixture
def compiled(monkeypatch):
    """The function of each graph that is compiled, with its backward pass but without Inductor."""
    names = []

    def note(graph, _):
        names.append(torch._dynamo.symbolic_convert.InstructionTranslator.current_tx().f_code.co_name)
        return graph

    backend = aot_autograd(fw_compiler=note, bw_compiler=lambda graph, _: graph)
    original = torch.compile
    monkeypatch.setattr(
        torch, "compile", lambda f, **_: original(f, backend=backend, dynamic=False, fullgraph=True)
    )
    yield names
    torch.compiler.reset()


@pytest.mark.slow
@pytest.mark.usefixtures("shallow")
@pytest.mark.filterwarnings("ignore:Your compiler for AOTAutograd")
@pytest.mark.parametrize(
    "words",
    [(*SMALL, "model=small", "model.detach_after=2"), (*SMALL, "model=base"), (*TURNED, "model=dino")],
)
def test_encode_and_follow_are_compiled_once(words, compiled, monkeypatch):
    monkeypatch.setattr("retracker.models.network.can_read", lambda _: False)
    module, batches = prepared(*words, *SCHEDULED, num_batches=2)
    twin = replay.twin_of(module.net)
    twin.compile()
    with torch.autocast("cpu", torch.bfloat16):
        for step, batch in enumerate(batches):
            differentiate(module.objective, twin, Inputs(batch=batch, step=torch.tensor(step)))
    assert compiled.count("encode") == compiled.count("follow") == 1


def reads_a_number(prediction, truth):
    return prediction.tracks.mean() * float(truth.tracks.max() > 0)


def reads_names(prediction, truth):
    return prediction.tracks.mean() * any("7" in name for name in truth.name)


class Counting:
    count = 0

    def __call__(self, prediction, _):
        self.count += 1
        return prediction.tracks.mean() * self.count


@pytest.mark.parametrize(
    ("term", "why"),
    [
        (reads_a_number, "waits for the device"),
        (reads_names, "TypeError in"),
        (
            lambda prediction, _: prediction.tracks.mean() * (random.random() < 2),
            "random numbers on the host",
        ),
        (
            lambda prediction, _: prediction.tracks.mean() * (np.random.rand() < 2),
            "random numbers on the host",
        ),
        (Counting(), "differs from that of the plain step"),
    ],
)
def test_a_step_that_a_graph_would_get_wrong_runs_plainly_and_says_why_once(term, why, caplog):
    module, [batch] = prepared(*SMALL)
    module.loss.terms["own"], module.loss.weights["own"] = term, 1.0
    replayed = Replay(module.objective, module.net, TracedGraphs(), fuse=False)
    for _ in range(2):
        prediction, loss, _ = replayed(batch, torch.tensor(0))
        assert prediction.tracks.requires_grad and loss.isfinite()
    [message] = caplog.messages
    assert replayed.way == "plain" and why in message and "\n" not in message


def with_adapter(layer):
    """A copy of the net would still call this layer's adapter, not its own."""
    layer.adapter = torch.nn.Linear(layer.in_features, layer.out_features)
    layer.register_forward_hook(lambda _, inputs, output: output + layer.adapter(*inputs))


def with_lock(layer):
    layer.lock = threading.Lock()


@pytest.mark.parametrize(("change", "why"), [(with_adapter, "adapter.bias gets a"), (with_lock, "TypeError")])
def test_a_net_that_cannot_be_copied_runs_plainly(change, why, caplog):
    module, [batch] = prepared(*SMALL)
    change(module.net.coarse.decode_query)
    replayed = Replay(module.objective, module.net, TracedGraphs(), fuse=False)
    assert_as_plain(module, replayed, batch)
    assert replayed.way == "plain" and why in caplog.text


@pytest.mark.parametrize("part", ["backbone", "coarse", "refiner"])
def test_a_graph_that_loses_the_gradient_of_one_part_is_refused(part):
    module, [batch] = prepared(*SMALL)
    right = differentiate(module.objective, module.net, Inputs(batch=batch, step=torch.tensor(0)))
    gradients = {name: x * (not name.startswith(part)) for name, x in right.gradients.items()}
    with pytest.raises(replay.NotReplayable, match=f"gradient of {part} differs"):
        replay.check_agreement(replace(right, gradients=gradients), right, replay.FUSED)


def test_a_step_that_cannot_be_fused_is_still_replayed(monkeypatch, caplog):
    def no_compiler(*_, **__):
        raise RuntimeError("Failed to find C compiler.\nPlease specify one.")

    monkeypatch.setattr(torch, "compile", lambda *_, **__: no_compiler)
    module, [batch] = prepared(*SMALL)
    replayed = Replay(module.objective, module.net, TracedGraphs(), fuse=True)
    assert_as_plain(module, replayed, batch)
    [message] = caplog.messages
    assert replayed.way == "replayed" and message.endswith("Failed to find C compiler.")


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:Your compiler for AOTAutograd")
def test_a_compiled_step_is_replayed_on_other_batches(compiled):
    module, batches = prepared(*RECOMPUTED, *SCHEDULED, num_batches=2)
    replayed = Replay(module.objective, module.net, TracedGraphs(), fuse=True)
    for step, batch in enumerate(batches):
        assert_as_plain(module, replayed, batch, step, atol=1e-4, rtol=1e-3)  # it sums in another order
    assert replayed.way == "fused" and "follow" in compiled


def test_a_first_batch_that_is_not_finite_decides_nothing(caplog):
    module, [batch] = prepared(*SMALL)
    replayed = Replay(module.objective, module.net, graphs := TracedGraphs(), fuse=False)
    spoilt = replace(batch, queries=replace(batch.queries, xy=batch.queries.xy * torch.nan))
    assert not learnt(module.net, replayed, spoilt)[1].isfinite() and not graphs.num_captures
    assert_as_plain(module, replayed, batch)
    assert graphs.num_captures == 1 and not caplog.messages


def test_batches_of_too_many_shapes_run_plainly(monkeypatch, caplog):
    monkeypatch.setattr(replay, "MAX_SHAPES", 1)
    module, [batch] = prepared(*SMALL)
    replayed = Replay(module.objective, module.net, TracedGraphs(), fuse=False)
    assert_as_plain(module, replayed, batch)
    assert_as_plain(module, replayed, replace(batch, video=batch.video[..., :32]))
    assert replayed.way == "plain" and "more than 1 shapes" in caplog.text


@pytest.mark.parametrize(
    ("changes", "is_fused"),
    [
        ({}, True),
        ({"global_step": 9000}, False),
        ({"global_step": 9000, "accumulate_grad_batches": 8}, True),
        ({"datamodule": SimpleNamespace(stream=SimpleNamespace(names="abc"))}, False),
        ({"callbacks": [Timer("00:00:30:00")]}, False),
        ({"callbacks": [Timer("00:12:00:00")]}, True),
        ({"callbacks": [ByTheClock(130, total_steps=10_000)]}, False),
    ],
)
def test_only_a_long_run_is_fused(changes, is_fused):
    trainer = {"max_steps": 10_000, "global_step": 0, "accumulate_grad_batches": 1, "callbacks": []}
    trainer["datamodule"] = SimpleNamespace(stream=SimpleNamespace(names="a"))
    assert is_worth_fusing(SimpleNamespace(**trainer | changes)) is is_fused


@pytest.mark.parametrize("method", ["compute_loss", "training_scores"])
def test_a_subclass_that_needs_the_whole_prediction_is_not_replayed(method):
    module, _ = prepared(*SMALL)
    trainer = SimpleNamespace(precision_plugin=None, _detect_anomaly=False)
    assert obstacle(trainer, module) is None
    module.__class__ = type("Own", (TrackingModule,), {method: lambda *_: None})
    assert obstacle(trainer, module) == f"Own overrides {method}"


def test_an_unknown_way_to_compile_is_named():
    with pytest.raises(ValueError, match="compile: expected auto, true or false, got 'always'"):
        prepared(*SMALL, "compile=always")


@pytest.mark.gpu
@pytest.mark.parametrize(
    "words", [RECOMPUTED, (*JOINT, *TAUGHT), TURNED], ids=["recomputed", "joint", "turned"]
)
def test_a_cuda_graph_gives_the_plain_step(words):
    """Gradients are summed in any order there."""
    module, batches = prepared(*words, *SCHEDULED, num_batches=6)
    module.cuda().net.coarse.belief.append(torch.nn.Dropout(0.5))
    replayed = Replay(module.objective, module.net, CudaGraphs(module.device), fuse=False)
    for step, batch in enumerate(batches):
        results = []
        for objective in (replayed, partial(module.objective, module.net)):
            torch.manual_seed(step)
            results.append(learnt(module.net, objective, batch.to("cuda"), step))
        torch.testing.assert_close(*results, atol=1e-3, rtol=1e-2)
    assert replayed.way == "replayed"


@pytest.mark.gpu
@pytest.mark.parametrize("words", [SMALL, RECOMPUTED], ids=["kept", "recomputed"])
def test_a_fused_graph_agrees_with_the_plain_step(words):
    module, [batch] = prepared(*words, "data.batch_size=2")
    replayed = Replay(module.cuda().objective, module.net, CudaGraphs(module.device), fuse=True)
    with torch.autocast("cuda", torch.bfloat16):
        replayed(batch.to("cuda"), torch.zeros((), dtype=torch.long, device="cuda"))
    assert replayed.way == "fused"


@pytest.mark.gpu
@pytest.mark.parametrize("is_rehearsed", [True, False])
def test_a_gpu_goes_on_after_a_step_that_cannot_be_captured(is_rehearsed, monkeypatch):
    module, [batch] = prepared(*SMALL)
    module.cuda().loss.terms["own"], module.loss.weights["own"] = reads_a_number, 1.0
    if not is_rehearsed:
        monkeypatch.setattr(torch.cuda, "set_sync_debug_mode", lambda _: None)
    replayed = Replay(module.objective, module.net, CudaGraphs(module.device), fuse=False)
    assert_as_plain(module, replayed, batch.to("cuda"), atol=1e-3, rtol=1e-2)
    assert replayed.way == "plain" and torch.cuda.current_stream() == torch.cuda.default_stream()
    assert torch.rand(9, device="cuda").std() > 0
