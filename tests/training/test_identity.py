"""resume=auto finds the run of its command, and a run keeps the configuration with which it began."""

import json
import os
import re
import shutil
from unittest.mock import patch

import pytest
from omegaconf import OmegaConf
from training_runs import NO_VALIDATION, SMALL, run, saved

from retracker import finishing
from retracker.configuration import compose_config, to_dict
from retracker.launch import DATE, MAY_SEARCH
from retracker.train import main
from retracker.training.identity import changed_settings, run_to_resume, store_config
from retracker.training.summary import read_record

LR = "module.optimisation.optimizer.lr"


@pytest.fixture(autouse=True)
def outputs(tmp_path):
    with patch.dict(os.environ, RETRACKER_OUTPUTS=str(tmp_path)):  # the command leaves its date there
        os.environ.pop(DATE, None)
        yield


@pytest.fixture(scope="module")
def one_step(tmp_path_factory):
    run(folder := tmp_path_factory.mktemp("one_step"), NO_VALIDATION, "trainer.max_steps=1")
    return folder


def config_of(*words):
    return compose_config("train", [*SMALL, "name=trial", NO_VALIDATION, *words])


@pytest.fixture
def leave_runs(one_step, tmp_path):
    """Makes the folders 0, 1 and so on, as commands would have left them after a step; the last is newest."""

    def leave(*commands):
        for number, words in enumerate(commands):
            folder = shutil.copytree(one_step, tmp_path / "trial" / str(number))
            cfg = config_of(*words, f"paths.date='{number}'")
            record = read_record(folder) | {"config": to_dict(cfg)}
            record["starts"][-1]["ended"] = f"2026-01-0{number + 1}T00:00:00+00:00"
            (folder / "run.json").write_text(json.dumps(record))
            OmegaConf.save(cfg, folder / "config.yaml")

    return leave


def found_by(*words):
    folder = run_to_resume(config_of(*words, "resume=auto"))
    return folder and int(folder.name)


def test_a_run_whose_record_has_the_earlier_switches_is_found(leave_runs, tmp_path):
    leave_runs([], [])
    for number, follows in enumerate((True, False)):
        record = json.loads((path := tmp_path / "trial" / str(number) / "run.json").read_text())
        record["config"]["model"] |= {"follow_patches": follows, "motion_layers": True}
        path.write_text(json.dumps(record))
    assert (found_by(), found_by("model.tracking.patches.follow=false")) == (0, 1)


@pytest.mark.parametrize(
    "setting",
    ["seed=1", f"{LR}=0.1", "total_steps=9", "data.batch_size=3", "module.loss.weights.position=9", "ckpt=a"],
)
def test_each_of_two_commands_finds_its_own_run_on_another_machine(setting, leave_runs):
    leave_runs([setting], [])
    elsewhere = ("data.num_workers=5", "trainer.num_nodes=2", "trainer.max_steps=3", "recompute.follow=1")
    assert (found_by(setting, *elsewhere), found_by(*elsewhere)) == (0, 1)


@pytest.mark.parametrize(
    ("runs", "words", "expected"),
    [
        ([[], []], [], 1),
        ([[]], [f"{LR}=0.1"], None),
        ([[]], ["+module.optimisation.optimizer.eps=0.1"], None),
        ([[]], ["total_steps=9"], None),
        ([[]], ["seed=1"], None),
        ([[]], ["model.refiner.iterations=2"], None),
        ([["ckpt=a"]], ["ckpt=b"], None),
        ([["ckpt=a"]], [], None),
        ([[f"{LR}=0.1"], [f"{LR}=0.2"]], [f"{LR}=0.3"], None),
        ([["global_batch=4"], []], ["global_batch=4", "data.batch_size=2"], 0),
    ],
)
def test_a_command_continues_only_a_run_with_its_settings(runs, words, expected, leave_runs):
    leave_runs(*runs)
    assert found_by(*words) == expected


def test_a_changed_command_is_told_the_nearest_run(leave_runs, caplog):
    leave_runs([], ["seed=1"])
    assert found_by(f"{LR}=0.1") is None
    assert re.search(f"differs in {LR}; to continue that one, add paths.output_dir=.*trial.0", caplog.text)
    caplog.clear()
    assert found_by("seed=2") is None and "differs in" in caplog.text and "to continue" not in caplog.text


def test_a_later_brief_trial_is_not_taken_for_the_run(leave_runs):
    leave_runs([], ["trainer.max_steps=10"])
    assert (found_by(), found_by("trainer.max_steps=10")) == (0, 1)


def test_a_moved_data_root_is_no_other_setting(leave_runs):
    folder = "+data.train.synthetic.textures=${data_root}/images"
    leave_runs([folder, "data_root=/a"], ["+data.train.synthetic.textures=/b/other"])
    assert found_by(folder, "data_root=/b") == 0


def test_a_run_that_has_saved_nothing_does_not_take_another(leave_runs, tmp_path):
    leave_runs([], [f"{LR}=0.1"], [])
    for name in "12":
        shutil.rmtree(tmp_path / "trial" / name / "checkpoints")
    assert (found_by(f"{LR}=0.1"), found_by()) == (None, 0)


def test_runs_without_a_record_are_told_apart_by_their_configuration(leave_runs, tmp_path):
    leave_runs([f"{LR}=0.1"], [f"{LR}=0.2"])
    for record in tmp_path.glob("trial/*/run.json"):
        record.unlink()
    assert (found_by(f"{LR}=0.1"), found_by(f"{LR}=0.2")) == (0, 1)


def command(*words):
    return main([*SMALL, "name=trial", NO_VALIDATION, "resume=auto", *words])


def test_a_proposed_name_gives_way_to_the_run_of_the_command(leave_runs, tmp_path):
    leave_runs([])
    os.environ.update({DATE: "now", MAY_SEARCH: "1"})  # as the scripts do
    assert command("trainer.max_steps=2") == 0
    assert [read_record(folder)["steps"] for folder in tmp_path.glob("trial/*")] == [2]


def test_a_run_whose_time_is_up_is_not_given_other_settings(leave_runs, tmp_path, capsys):
    limit = "++trainer.max_time={hours:1}"
    leave_runs([limit])
    record = read_record(tmp_path / "trial/0") | {"planned_steps": 100}
    (tmp_path / "trial/0/run.json").write_text(json.dumps(record))
    os.environ[DATE] = "0"
    assert command(limit, f"{LR}=0.1") == 2 and "has ended with" in capsys.readouterr().err


def test_a_change_is_recorded_and_the_configuration_stays(leave_runs, tmp_path):
    leave_runs([])
    folder = tmp_path / "trial" / "0"
    stored = (folder / "config.yaml").read_text()
    os.environ[DATE] = "0"
    assert command(f"{LR}=0.1", "trainer.max_steps=2") == 0
    assert (folder / "config.yaml").read_text() == stored
    assert read_record(folder)["starts"][-1]["changed"]["config"][LR][1] == 0.1


@pytest.mark.parametrize(
    "words",
    [
        ["seed=1"],
        [f"{LR}=0.1", "trainer.max_steps=1"],
        ["+module.optimisation.optimizer.eps=0.1", "trainer.max_steps=1"],
        ["data.train.synthetic.num_points=7", "trainer.max_steps=1"],
    ],
)
def test_the_name_of_a_daemon_or_job_is_not_given_to_another_run(words, leave_runs, tmp_path, capsys):
    leave_runs([])
    os.environ[DATE] = "0"
    before = saved(tmp_path / "trial" / "0").read_bytes()
    assert command(*words) == 2 and f"error: {words[0].lstrip('+')}: the run in" in capsys.readouterr().err
    assert saved(tmp_path / "trial" / "0").read_bytes() == before


def test_the_configuration_of_an_attempt_without_checkpoints_is_kept(tmp_path):
    for seed in (1, 1, 2):
        store_config(OmegaConf.create({"seed": seed}), tmp_path, is_fresh=True)
    seeds = {path.name: OmegaConf.load(path).seed for path in tmp_path.iterdir()}
    assert seeds == {"config.yaml": 2, "config.1.yaml": 1}


def test_unfinished_parts_of_other_weights_are_not_continued(tmp_path):
    first, second = (compose_config("train", ["+experiment=parts", f"ckpt={name}"]) for name in "ab")
    store_config(first, tmp_path / "parts/0/parts/hash", is_fresh=True)
    assert finishing.unfinished_run(second) is None
    store_config(second, tmp_path / "parts/1/parts/hash", is_fresh=True)
    assert finishing.unfinished_run(first) == tmp_path / "parts/0"


def test_a_run_that_stated_bf16_is_continued_where_the_precision_is_chosen():
    stated, chosen, other = (
        to_dict(compose_config("train", ["trainer=ddp", f"trainer.precision={precision}"]))
        for precision in ("bf16-mixed", "auto", "32-true")
    )
    assert not changed_settings(stated, chosen) and "trainer.precision" in changed_settings(stated, other)
