"""Which card each command takes, and in which precision it computes there."""

import re
import warnings
from pathlib import Path

import preflight
import pytest
import torch
from cards import CUDA_13, install_cards

from retracker import devices, learning, shell
from retracker.configuration import compose_config
from retracker.devices import autocast, best_device, choose_hardware, device_of, num_devices, uses_gpu
from retracker.launch.place import ALONE, LaunchInfo
from retracker.launch.trainer import build_trainer

ROOT = Path(__file__).parents[1]


@pytest.mark.parametrize(
    ("capability", "built_for", "expected"),
    [
        ((7, 0), CUDA_13, False),  # sm_75 is of the same generation, but later
        ((7, 5), CUDA_13, True),
        ((8, 9), CUDA_13, True),
        ((10, 3), CUDA_13, True),
        ((11, 0), CUDA_13, False),
        ((12, 0), ["sm_90"], False),
        ((12, 0), ["sm_90", "compute_90"], True),
        ((8, 0), ["compute_90"], False),
        ((9, 0), ["sm_90a"], True),
        ((10, 3), ["sm_100a", "compute_90a"], False),
        ((10, 3), ["sm_100f"], True),
        ((12, 0), ["compute_100f"], False),
        ((9, 4), ["gfx90a", "gfx942"], True),
        ((8, 0), [], True),
    ],
)
def test_a_card_runs_the_code_of_its_generation_and_earlier_ptx(capability, built_for, expected):
    assert devices.has_kernels(capability, built_for) == expected


@pytest.mark.parametrize("card", ["GTX 1080", "V100"])
def test_a_card_without_kernels_is_left_out_in_one_line(card, monkeypatch, caplog, recwarn):
    install_cards(monkeypatch, card)
    assert best_device() == device_of("auto").type == shell.find_device("auto").type == "cpu"
    assert learning.device_overrides("auto") == ["trainer.accelerator=cpu", "trainer.devices=1"]
    assert not uses_gpu("auto") and num_devices("auto", "auto") == 1
    trainer = build_trainer(compose_config("train", []), [], logger=False)
    assert (trainer.strategy.root_device.type, trainer.precision) == ("cpu", "32-true")
    [line] = [record.message for record in caplog.records if record.name == devices.__name__]
    assert card in line and line.endswith("using the CPU") and "\n" not in line
    assert not [warning for warning in recwarn if "GPU" in str(warning.message)]


def test_torch_does_not_add_its_own_page_about_the_card(monkeypatch, recwarn):
    def start_cuda(_index):
        warnings.warn("Found GPU0 V100 which is of compute capability (CC) 7.0.", stacklevel=1)
        warnings.warn("\nV100 with CUDA capability sm_70 is not compatible", stacklevel=1)
        return 7, 0

    install_cards(monkeypatch, "V100")
    monkeypatch.setattr(torch.cuda, "get_device_capability", start_cuda)
    assert not devices._can_run(0) and not recwarn


@pytest.mark.parametrize(
    ("cards", "ask"),
    [
        (["V100"], lambda: device_of("cuda")),
        (["V100"], lambda: shell.find_device("cuda:0")),
        (["V100"], lambda: learning.device_overrides("cuda")),
        (["V100"], lambda: choose_hardware("gpu", "auto", "auto")),
        (["A100", "V100"], lambda: device_of("cuda:1")),
        (["A100", "V100"], lambda: choose_hardware("auto", [0, 1], "auto")),
        (["A100", "V100"], lambda: choose_hardware("cuda", "1,", "auto")),
    ],
)
def test_a_card_without_kernels_is_refused_if_it_is_asked_for(cards, ask, monkeypatch, caplog):
    install_cards(monkeypatch, *cards)
    with pytest.raises(ValueError, match=r"^\S+: this torch has no kernels for GPU . \(V100.*choose cpu.*$"):
        ask()
    assert not caplog.records


def test_more_gpus_than_can_be_used_are_refused(monkeypatch):
    install_cards(monkeypatch, "A100", "V100")
    with pytest.raises(ValueError, match="--device: there is no GPU 2"):
        shell.find_device("cuda:2")
    with pytest.raises(ValueError, match="2 processes need a GPU each, and 1 can be used"):
        choose_hardware("gpu", 2, "auto")


@pytest.mark.parametrize("variable", ["LOCAL_RANK", "SLURM_LOCALID"])
@pytest.mark.parametrize("name", ["auto", "cuda"])
def test_each_process_has_its_own_gpu(name, variable, monkeypatch):
    install_cards(monkeypatch, "GTX 1080", "A100", "A100")
    assert best_device() == str(device_of(name)) == "cuda:1"
    for process, index in enumerate([1, 2, 1]):
        monkeypatch.setenv(variable, str(process))
        assert (device_of(name).index, device_of("cuda:2").index) == (index, 2)


@pytest.mark.parametrize(
    ("cards", "overrides", "expected"),
    [
        ([], [], ("cpu", "auto", "32-true")),
        (["A100", "H100"], [], ("cuda", "auto", "bf16-mixed")),
        (["A100"], ["trainer=ddp"], ("gpu", "auto", "bf16-mixed")),
        (["A100"], ["trainer.precision=32"], ("cuda", "auto", 32)),
        (["T4"], [], ("cuda", "auto", "32-true")),
        (["T4"], ["trainer=gpu"], ("gpu", "auto", "32-true")),
        (["T4", "T4"], ["trainer=ddp"], ("gpu", "auto", "32-true")),
        (["T4"], ["trainer=cpu", "trainer.precision=bf16-mixed"], ("cpu", 1, "bf16-mixed")),
        (["A100", "T4"], [], ("cuda", "auto", "32-true")),
        (["T4", "A100"], ["trainer.devices=[1]"], ("cuda", [1], "bf16-mixed")),
        (["V100", "A100", "A100"], ["trainer=ddp"], ("gpu", [1, 2], "bf16-mixed")),
        (["V100", "A100", "T4"], ["trainer.devices=1"], ("cuda", [1], "bf16-mixed")),
    ],
)
def test_a_training_takes_the_usable_cards_in_a_precision_that_all_have(
    cards, overrides, expected, monkeypatch
):
    install_cards(monkeypatch, *cards)
    cfg = compose_config("train", overrides).trainer
    assert tuple(choose_hardware(cfg.accelerator, cfg.devices, cfg.precision).values()) == expected


def test_emulated_bf16_is_refused(monkeypatch):
    install_cards(monkeypatch, "A100", "T4")
    with pytest.raises(ValueError, match=r"trainer.precision: bf16 is only emulated on GPU 1 \(T4.*auto"):
        choose_hardware("auto", "auto", "bf16-mixed")
    with pytest.raises(ValueError, match="--precision: bf16 is only emulated on GPU 1 .*choose fp32"):
        autocast(device_of("cuda:1"), "bf16", "--precision")


def test_preflight_checks_the_cards_that_will_train(monkeypatch):
    install_cards(monkeypatch, "V100", "T4")
    monkeypatch.setattr(torch.cuda, "mem_get_info", lambda _: (2**34, 2**34))
    cfg = compose_config("train", ["+experiment=tracking", "trainer=ddp"])
    plan = preflight.plan_of(cfg, LaunchInfo(ALONE, 0, 1, 1), None)
    assert (plan.num_processes, plan.precision) == (1, "32-true")
    assert [finding.text[:5] for finding in preflight.check_gpus(plan)] == ["1: T4"]


def test_no_script_or_tool_counts_the_cards_by_itself():
    files = [ROOT / "run_a100.sh", *ROOT.glob("scripts/*.sh"), *ROOT.glob("tools/**/*.py")]
    asks_torch = re.compile(r"cuda\.(device_count|is_available)")
    assert [path.name for path in files if asks_torch.search(path.read_text(encoding="utf-8"))] == []
