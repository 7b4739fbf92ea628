"""scripts/train.slurm under an srun and a scontrol that treat processes and signals as those of SLURM."""

import os
import signal
import sys

import pytest
import torch
from launch_tools import ROOT, bash, fake_python, notes, wait_for, write_script
from small_training import CLIPS, QUICK, SMALL_NET

JOB = {"SLURM_JOB_ID": "77", "SLURM_JOB_NAME": "retracker", "SLURM_SUBMIT_DIR": str(ROOT)}
JOB |= {"SLURM_NTASKS": "2", "SLURM_NTASKS_PER_NODE": "2", "SLURM_NNODES": "1"}
SRUN = f"""#!{sys.executable}
import os, signal, subprocess, sys
children = []
signal.signal(signal.SIGUSR1, lambda number, _: [child.send_signal(number) for child in children])
command = sys.argv[sys.argv.index("bash"):]
for rank in range(int(os.environ["SLURM_NTASKS"])):
    own = dict(SLURM_STEP_ID="0", SLURM_PROCID=str(rank), SLURM_LOCALID=str(rank), SLURM_NODEID="0")
    children.append(subprocess.Popen(command, env=os.environ | own))
codes = [child.wait() for child in children]
sys.exit(max(code if code >= 0 else 128 - code for code in codes))
"""
# What a process of training does as far as the script can see.
TRAINING = """echo "$SLURM_PROCID $RETRACKER_DATE $*" >> "$NOTES/tasks"
       trap 'echo "$SLURM_PROCID saved" >> "$NOTES/tasks"; exit 75' USR1 TERM
       [[ "$TRAINS" == on ]] || exit "$TRAINS"
       while true; do sleep 0.1; done"""


@pytest.fixture
def job(started, tmp_path):
    """Starts the batch script, as the only process that SLURM signals."""
    write_script(tmp_path / "srun", "").write_text(SRUN)
    write_script(tmp_path / "scontrol", 'echo "$*" >> "$NOTES/requeues"')
    write_script(tmp_path / "squeue", 'echo "$JOB_STATE"')
    python = fake_python(tmp_path, TRAINING)

    def submit(*words, **environ):
        usual = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "PYTHON": str(python), "NOTES": str(tmp_path)}
        usual |= {"TRAINS": "on", "RETRACKER_OUTPUTS": str(tmp_path / "outputs")}
        return started("bash", ROOT / "scripts/train.slurm", *words, env=os.environ | JOB | usual | environ)

    return submit


@pytest.mark.parametrize(
    ("number", "state", "code", "requeued"),
    [
        (signal.SIGUSR1, {}, 0, ["requeue 77"]),
        (signal.SIGTERM, {"JOB_STATE": "RUNNING  None  N/A"}, 75, []),  # scancel --batch --signal=TERM
        (signal.SIGTERM, {"JOB_STATE": "RUNNING  TimeLimit  N/A"}, 0, ["requeue 77"]),
        (signal.SIGTERM, {"JOB_STATE": "RUNNING  None  2026-12-18T16:23:27"}, 0, ["requeue 77"]),
    ],
)
def test_a_signalled_job_saves_and_is_requeued_unless_cancelled(job, tmp_path, number, state, code, requeued):
    batch = job("tracking", "seed=1", **state)
    wait_for(lambda: len(notes(tmp_path / "tasks")) == 2)
    batch.send_signal(number)
    assert batch.wait(60) == code
    begun, saved = notes(tmp_path / "tasks")[:2], notes(tmp_path / "tasks")[2:]
    words = "job77 -m retracker.train +experiment=tracking model=tiny resume=auto seed=1"
    assert sorted(begun) == [f"0 {words}", f"1 {words}"] and sorted(saved) == ["0 saved", "1 saved"]
    assert notes(tmp_path / "requeues") == requeued


@pytest.mark.parametrize(
    ("environ", "code", "requeued"),
    [
        ({"TRAINS": "0"}, 0, []),
        ({"TRAINS": "70"}, 0, ["requeue 77"]),
        ({"TRAINS": "1", "SLURM_RESTART_COUNT": "3", "RETRACKER_MAX_REQUEUES": "3"}, 1, []),
        ({"TRAINS": "2"}, 2, []),
        ({"TRAINS": "75"}, 0, ["requeue 77"]),
        ({"TRAINS": "75", "SLURM_RESTART_COUNT": "3", "RETRACKER_MAX_REQUEUES": "3"}, 75, []),
        ({"TRAINS": "75", "SLURM_ARRAY_JOB_ID": "70", "SLURM_ARRAY_TASK_ID": "5"}, 0, ["requeue 70_5"]),
    ],
)
def test_a_job_is_requeued_unless_it_is_done_or_has_a_user_error(job, tmp_path, environ, code, requeued):
    assert job("tracking", **environ).wait(60) == code
    assert notes(tmp_path / "requeues") == requeued


def test_a_job_that_breaks_off_at_once_three_times_in_a_row_is_not_queued_again(job, tmp_path):
    def ends(count, **environ):
        return job("tracking", SLURM_RESTART_COUNT=str(count), **environ).wait(60)

    assert [ends(0, TRAINS="1"), ends(1, TRAINS="70"), ends(2, TRAINS="1")] == [0, 0, 1]
    assert len(notes(tmp_path / "requeues")) == 2
    # What was stopped, or has run for half an hour, ends the row.
    assert [ends(0, TRAINS="1"), ends(1, TRAINS="1"), ends(2, TRAINS="75")] == [0, 0, 0]
    assert [ends(3, TRAINS="1"), ends(4, TRAINS="1"), ends(5, TRAINS="1", SECONDS="1800")] == [0, 0, 0]


def test_a_task_of_a_sweep_trains_its_own_line(job, tmp_path):
    for i in range(2):
        (tmp_path / f"run {i}").mkdir()
        (tmp_path / f"run {i}" / "words").write_text(f"tracking\nseed={i}\npaths.output_dir='a b'\n")
    (tmp_path / "order").write_text(f"{tmp_path}/run 0\n{tmp_path}/run 1\n")
    array = {"SLURM_ARRAY_JOB_ID": "70", "SLURM_ARRAY_TASK_ID": "1", "TRAINS": "0"}
    assert job(**array, RETRACKER_SWEEP=str(tmp_path / "order")).wait(60) == 0
    assert notes(tmp_path / "tasks")[0].endswith("resume=auto seed=1 paths.output_dir='a b'")
    assert (tmp_path / "run 1" / "exit_code").read_text() == "0\n"
    assert not (tmp_path / "run 0" / "exit_code").exists()


def test_outside_of_slurm_it_says_how_it_is_called():
    done = bash("scripts/train.slurm", cwd=ROOT)
    assert done.returncode == 2 and "usage: sbatch" in done.stderr


@pytest.mark.slow
def test_a_real_training_of_two_tasks_goes_on_after_it_was_queued_again(job, tmp_path, free_port):
    small = (*QUICK, *CLIPS, *SMALL_NET, "total_steps=16", "trainer.limit_val_batches=0")
    environ = {"PYTHON": sys.executable, "PYTHONPATH": str(ROOT), "OMP_NUM_THREADS": "1"}
    environ |= {"RETRACKER_SKIP_CHECKS": "1", "MASTER_ADDR": "127.0.0.1", "MASTER_PORT": str(free_port)}
    run = tmp_path / "outputs" / "debug_fast" / "job77"
    batch = job("tracking", *small, "callbacks.checkpoints.every_n_steps=2", **environ)
    wait_for((run / "checkpoints" / "last.ckpt").exists, 600)
    batch.send_signal(signal.SIGUSR1)
    assert batch.wait(600) == 0
    stopped = torch.load(run / "checkpoints" / "last.ckpt", weights_only=True)["global_step"]
    assert 2 <= stopped < 16 and notes(tmp_path / "requeues") == ["requeue 77"]
    assert job("tracking", *small, **environ, SLURM_RESTART_COUNT="1").wait(600) == 0
    assert torch.load(run / "checkpoints" / "last.ckpt", weights_only=True)["global_step"] == 16
    assert notes(tmp_path / "requeues") == ["requeue 77"]
    assert [path.name for path in run.parent.iterdir()] == ["job77"] and not list(run.rglob("hpc_ckpt*"))
