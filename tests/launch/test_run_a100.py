"""What ``run_a100.sh`` starts, with an interpreter that only prints its arguments."""

import os
import re
import shutil
import sys

import preflight
import pytest
from launch_tools import ROOT, bash, fake_python, write_script

from retracker.__main__ import main
from retracker.configuration import compose_config, quoted

SLURM = {"SLURM_JOB_ID": "7123", "SLURM_NODELIST": "n[3-4]", "SLURM_JOB_NAME": "retracker"}
EACH_GPU = SLURM | {"SLURM_STEP_ID": "0", "SLURM_NTASKS": "16", "SLURM_NTASKS_PER_NODE": "8"}
EACH_GPU |= {"SLURM_NNODES": "2"}
EACH_NODE = EACH_GPU | {"SLURM_NTASKS": "2", "SLURM_NTASKS_PER_NODE": "1"}
WITHOUT_SLURM = {"RETRACKER_NNODES": "2:4", "RETRACKER_HEAD": "n9:29400", "RETRACKER_DATE": "mine"}
TORCHRUN = {"TORCHELASTIC_RUN_ID": "mine"}
BASE = "model=base trainer=ddp data.num_workers=8"
RECIPE = "name=tracking trainer=ddp data.num_workers=8"
GPUS = f"{RECIPE} data=rendered"
TRAINS = f"asked: -m retracker.train +experiment=base {GPUS}"
RESUMES = f"{TRAINS} resume=auto"
ELASTIC = "asked: -m retracker.launch.elastic --nnodes={} --nproc-per-node=8 --rdzv-backend=c10d "
ELASTIC += "--rdzv-endpoint={} --rdzv-id={} "


@pytest.fixture
def launch(tmp_path):
    """Calls the script in a checkout without data; its last line."""
    shutil.copy(ROOT / "run_a100.sh", tmp_path)  # a copy, since the script changes to its own folder
    for name in ("scripts", "tools", "configs"):
        (tmp_path / name).symlink_to(ROOT / name)
    commands = tmp_path / "commands"
    commands.mkdir()
    fake_python(commands, 'echo "asked: $*"', checks='echo "checks: $*"; exit "${WANTING:-0}"')
    write_script(commands / "srun", 'echo "srun: $*"')
    write_script(commands / "scontrol", "echo n3; echo n4")

    def call(*words, code=0, **environ):
        usual = {"PATH": f"{commands}:/usr/bin:/bin", "NUM_GPUS": "8"}
        done = bash(tmp_path / "run_a100.sh", *words, env=usual | environ)
        assert done.returncode == code, done.stderr
        return done.stdout.strip().splitlines()

    return call


@pytest.mark.parametrize(
    ("line", "num_gpus", "folder", "expected"),
    [
        ("tracking", 0, "data", "model=tiny"),
        ("small", 8, "none", "trainer=ddp data.num_workers=8 data=rendered"),
        ("parts ckpt=mine.ckpt", 8, "data", "trainer=ddp data.num_workers=8 ckpt=mine.ckpt"),
        ("matching", 8, "data", f"{BASE} data=matching_mix data.batch_size=1"),
        ("joint", 8, "none", f"{BASE} data.train.posed.size=512 data.train.clips.size=512 data.val.size=512"),
        ("joint", 8, "data", f"{BASE} data=joint_mix data.batch_size=1"),
        ("tiny_sprites", 8, "data", "trainer=ddp data.num_workers=8"),
        ("fine_tune", 8, "data", "trainer=ddp data.num_workers=8"),
        ("fine_tune seed=1", 0, "data", "seed=1"),
        ("arena", 8, "data", "trainer=ddp data.num_workers=8"),
        ("arena seed=1", 0, "data", "seed=1"),
        ("dino", 8, "data", "trainer=ddp data.num_workers=8"),
        ("dino seed=1", 0, "data", "seed=1"),
        ("booster seed=1", 0, "data", "seed=1"),
        ("small_cpu_long", 8, "data", "trainer=ddp data.num_workers=8"),
        ("small_cpu_long seed=1", 0, "data", "seed=1"),
        ("detector labels=project", 0, "data", "labels=project"),
    ],
)
def test_model_and_data_follow_from_what_is_there(launch, tmp_path, line, num_gpus, folder, expected):
    (tmp_path / folder).mkdir()
    experiment, *words = line.split()
    last = launch(experiment, *words, NUM_GPUS=str(num_gpus))[-1]
    assert last == f"asked: -m retracker.train +experiment={experiment} {expected}"


@pytest.mark.parametrize(
    ("words", "folder", "expected"),
    [
        ("", "none", f"base {GPUS}"),
        ("", "data", f"base {RECIPE}"),
        ("data_root=/d", "none", f"base {RECIPE} data_root=/d"),
        ("data=kubric", "data", f"base {RECIPE} data=kubric"),
        ("model=small", "none", f"small {GPUS} model=small"),
    ],
)
def test_tracking_on_gpus_is_the_recipe_of_its_model(launch, tmp_path, words, folder, expected):
    (tmp_path / folder).mkdir()
    assert launch("tracking", *words.split())[-1] == f"asked: -m retracker.train +experiment={expected}"


@pytest.mark.parametrize(
    ("environ", "expected"),
    [
        ({}, TRAINS),
        (SLURM, "srun: --job-name=retracker --kill-on-bad-exit=0 --wait=60 bash run_a100.sh tracking"),
        (EACH_GPU, RESUMES),
        (EACH_GPU | {"SLURM_JOB_NAME": "bash"}, TRAINS),
        (EACH_GPU | {"SLURM_JOB_NAME": "bash", "SLURM_STEP_NUM_TASKS": "16"}, RESUMES),  # srun bash ...
        (EACH_GPU | {"SLURM_STEP_ID": "4294967290"}, "srun: --job-name=retracker"),  # in salloc's shell
        (EACH_GPU | TORCHRUN, RESUMES),
        (TORCHRUN, RESUMES),
        ({"RETRACKER_DAEMON": "its record", "RETRACKER_DATE": "mine"}, RESUMES),
        (EACH_NODE | {"SLURM_STEP_ID": "2"}, ELASTIC.format(2, "n3:28625", "job7123_step2")),
        (EACH_NODE, ELASTIC.format(2, "n3:28623", "job7123")),
        (WITHOUT_SLURM, ELASTIC.format("2:4", "n9:29400", "mine")),
    ],
)
def test_the_same_line_finds_out_where_it_is(launch, environ, expected):
    last = launch("tracking", **environ)[-1]
    assert last == expected if expected == TRAINS else last.startswith(expected)


@pytest.mark.parametrize("environ", [{}, SLURM, EACH_GPU, EACH_NODE])
def test_a_pilot_is_the_same_job_for_twenty_minutes_unless_told_otherwise(launch, environ):
    job = launch("tracking", **environ)[-1]
    pilot = launch("--pilot", "--skip-checks", "tracking", "pilot_minutes=1", **environ)[-1]
    assert pilot == f"{job} pilot_minutes=20 pilot_minutes=1"


@pytest.mark.parametrize(
    ("words", "environ", "expected"),
    [
        ("tracking", {"NUM_CORES": "32"}, 3),
        ("fine_tune", {"NUM_CORES": "4"}, 1),
        ("tracking trainer.devices=2", {"NUM_CORES": "12"}, 5),
        ("tracking", TORCHRUN | {"NUM_CORES": "12", "LOCAL_WORLD_SIZE": "4"}, 2),
        ("tracking", EACH_NODE | {"NUM_CORES": "32"}, 3),
        ("tracking", EACH_GPU | {"NUM_CORES": "6"}, 5),
    ],
)
def test_data_workers_keep_to_the_cores_of_their_process(launch, words, environ, expected):
    assert f"data.num_workers={expected}" in launch(*words.split(), **environ)[-1].split()


def test_agents_never_meet_where_the_checks_do(launch):
    ports = preflight.RENDEZVOUS_PORTS
    for job in ("3499", "3500"):
        endpoint = launch("tracking", **EACH_NODE | {"SLURM_JOB_ID": job})[-1].split("--rdzv-endpoint=n3:")[1]
        assert int(endpoint.split()[0]) not in ports


def test_under_torchrun_it_goes_on_by_itself_unless_told_otherwise(launch):
    last = launch("tracking", "resume=null", **EACH_NODE)[-1]
    assert last.endswith(f"-m retracker.train +experiment=base {GPUS} resume=auto resume=null")


def test_the_site_is_added_and_its_data_are_used_if_they_are_there(launch, tmp_path):
    scratch = tmp_path / "scratch"
    scratch.mkdir()
    site = {"SCRATCH": str(scratch)}
    assert " paths=slurm_scratch " in launch("tracking", **site)[-1]
    assert "data=matching_mix" not in launch("matching", **site)[-1]
    (scratch / "retracker" / "data").mkdir(parents=True)
    assert "data=matching_mix" in launch("matching", **site)[-1]


def test_a_remote_data_root_of_the_site_counts_as_there(launch):
    assert (
        "data=matching_mix" in launch("matching", RETRACKER_SITE="slurm_scratch", SCRATCH="s3://bucket")[-1]
    )


def test_a_site_that_the_line_names_is_the_only_one(launch, tmp_path):
    assert launch("tracking", "paths=default", SCRATCH=str(tmp_path))[-1].count("paths=") == 1


@pytest.fixture
def own_recipe(tmp_path):
    """Writes the experiment "mine"; returns the override with which Hydra finds it."""

    def write(text):
        (tmp_path / "own/experiment").mkdir(parents=True)
        (tmp_path / "own/experiment/mine.yaml").write_text(f"# @package _global_\n{text}\n")
        return f"hydra.searchpath=[{quoted(f'file://{tmp_path}/own')}]"

    return write


@pytest.mark.parametrize(
    ("text", "num_gpus", "expected"),
    [
        ("seed: 1", 8, f"{BASE} data=tracking_mix data.batch_size=1 "),
        ("defaults: [tracking]", 8, f"{BASE} data=tracking_mix data.batch_size=1 "),
        ("defaults: [small]", 8, "trainer=ddp data.num_workers=8 "),
        ("defaults: [small]", 0, "model=tiny "),
        ("defaults: [fine_tune]", 0, ""),
        ("by_machine: false", 8, "trainer=ddp data.num_workers=8 "),
        ("by_machine: {without_gpu: [name='a b']}", 0, "name='a b' "),
    ],
)
def test_a_recipe_of_ones_own_is_asked_what_it_needs(launch, own_recipe, text, num_gpus, expected):
    search_path = own_recipe(text)
    last = launch("mine", search_path, NUM_GPUS=str(num_gpus), RETRACKER_DATA="/d")[-1]
    assert last == f"asked: -m retracker.train +experiment=mine {expected}{search_path}"


@pytest.mark.parametrize("value", ["true", "{with_gpus: model=small}"])
def test_a_recipe_that_states_no_list_of_overrides_starts_nothing(launch, own_recipe, value):
    assert launch("mine", own_recipe(f"by_machine: {value}"), code=2) == []


def test_what_a_recipe_tells_the_script_is_no_part_of_a_run(capsys):
    assert "by_machine" not in compose_config("train", ["+experiment=small"])
    assert main(["train", "+experiment=small", "--cfg", "job"]) == 0
    assert "by_machine" not in capsys.readouterr().out


def test_a_command_line_cannot_state_what_only_a_recipe_can():
    with pytest.raises(ValueError, match="by_machine: nothing in this run reads this key"):
        compose_config("train", ["by_machine=false"], strict=True)


def test_failed_checks_stop_the_run_unless_they_are_skipped(launch):
    checks = "checks: tools/preflight.py +experiment=base"
    assert launch("tracking", code=2, WANTING="2")[-1].startswith(checks)
    assert launch("--skip-checks", "tracking", WANTING="2")[-1].startswith("asked: ")
    assert launch("tracking", WANTING="2", RETRACKER_SKIP_CHECKS="1")[-1].startswith("asked: ")
    assert "--processes 8 +experiment" in launch("tracking", **EACH_NODE)[-2]


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (("--nnodes", "two"), "--nnodes: expected N or MIN:MAX, got 'two'"),
        (("--nnodes", "2", "--id", "mine"), "--head: several nodes meet at one of them"),
        (("--nnodes", "2", "--head", "n3:29400"), "--id: several nodes write to one folder"),
        (("--processes", "0"), "--processes: expected a number, got '0'"),
        (("--nodes", "2"), "--nodes: unknown"),
        (("--nnodes",), "--nnodes: expected a value"),
    ],
)
def test_mistakes_in_the_words_of_an_elastic_run_are_one_line(words, message):
    environ = {"PATH": os.environ["PATH"], "PYTHON": sys.executable, "RETRACKER_PROCESSES": "1"}
    done = bash("scripts/train_elastic.sh", *words, env=environ)
    [line] = done.stderr.splitlines()
    assert done.returncode == 2 and line.startswith(f"error: {message}")


@pytest.mark.parametrize(("environ", "expected"), [({}, r"[\d_-]+ 1"), ({"RETRACKER_DATE": "mine"}, "mine ")])
def test_the_time_is_only_proposed_as_a_name(environ, expected, tmp_path):
    python = fake_python(tmp_path, 'echo "$RETRACKER_DATE ${RETRACKER_MAY_SEARCH:-}"')
    done = bash("run_a100.sh", "tracking", env={"PATH": os.environ["PATH"], "PYTHON": str(python)} | environ)
    assert re.fullmatch(expected, done.stdout.splitlines()[-1])


def test_elastic_runs_of_the_same_second_have_different_names(tmp_path):
    python = fake_python(tmp_path, 'echo "$RETRACKER_DATE"')
    write_script(tmp_path / "date", "echo now")
    environ = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "PYTHON": str(python), "NUM_GPUS": "1"}
    names = {bash("scripts/train_elastic.sh", env=environ).stdout.splitlines()[-1] for _ in range(3)}
    assert len(names) > 1 and all(name.startswith("now_") for name in names)


@pytest.mark.parametrize(
    ("words", "searches"),
    [("tracking", False), ("tracking resume=auto", True), ("--id mine tracking resume=auto", False)],
)
def test_an_elastic_run_without_a_name_looks_for_its_run_if_the_user_asks(words, searches, tmp_path):
    python = fake_python(tmp_path, 'echo "search: ${RETRACKER_MAY_SEARCH:-}"')
    environ = {"PATH": os.environ["PATH"], "PYTHON": str(python), "NUM_GPUS": "1"}
    done = bash("scripts/train_elastic.sh", *words.split(), env=environ | {"RETRACKER_SKIP_CHECKS": "1"})
    assert done.returncode == 0 and ("search: 1" in done.stdout) == searches
