"""tools/sweep.py: every combination once, finished ones not again, and a table with the best first."""

import os
import signal
import sys
from pathlib import Path

import pytest
import sweep as sweep_tool
from launch_tools import ROOT, called, fake_python, notes, wait_for, write_script
from torch.utils.tensorboard import SummaryWriter

RATE = "module.optimisation.optimizer.lr"
OF_SMALL = ("tracking", "model=small", "clip_points=128,256")
OF_THE_CPU = ("matching", "data_root=/d", "data.train.posed.size=64,96")  # with GPUs it has other datasets
# The run with seed 1 fails until "mend" is there.
TRAINING = f"""if [[ "$*" == *tools/sweep.py* ]]; then exec {sys.executable} "$@"; fi
       echo "$*" >> "$NOTES/trained"
       echo "${{RETRACKER_DAEMON:-alone}}" >> "$NOTES/daemons"
       trap 'echo saved >> "$NOTES/trained"; exit 75' TERM
       while [[ -e "$NOTES/long" ]]; do sleep 0.1; done
       [[ "$*" != *seed=1* || -e "$NOTES/mend" ]]"""


@pytest.fixture
def sweep(tmp_path, monkeypatch, capsys):
    """Calls the tool, whose trainings only leave notes."""
    write_script(tmp_path / "sbatch", 'echo "$RETRACKER_SWEEP $*" > "$NOTES/submitted"; echo "417;cluster"')
    write_script(tmp_path / "squeue", 'cat "$NOTES/queue"')
    monkeypatch.setenv("PYTHON", str(fake_python(tmp_path, TRAINING)))
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("NOTES", str(tmp_path))
    monkeypatch.setenv("RETRACKER_OUTPUTS", str(tmp_path / "outputs"))
    monkeypatch.setenv("RETRACKER_DAEMON", "the daemon of the sweep")
    return lambda *words: called(sweep_tool.main, words, capsys)


def test_every_combination_is_a_run_of_its_own():
    words = [f"{RATE}=1e-4,3e-4", "total_steps=9", "seed=range(0,2)", "data.window.strides=[1,2]"]
    combinations = sweep_tool.combine(words)
    assert len(combinations) == 4 and all(each[1::2] == words[1::2] for each in combinations)
    runs = [sweep_tool.make_run("tracking", each, combinations, Path("s")) for each in combinations]
    assert dict(runs[0].values) == {RATE: "0.0001", "seed": "0"}
    names = [f"lr={rate}_seed={seed}" for rate in ("0.0001", "0.0003") for seed in (0, 1)]
    assert [run.folder.name for run in runs] == names
    names = [sweep_tool.safe(value) for value in ("[1,2]", "[1;2]", "a/b", "a-b", "a_b", "1.5", "..")]
    assert len(set(names)) == len(names) and not any("/" in name for name in names)
    assert sweep_tool.safe("1e-05") == "1e-05"


def test_a_sweep_of_nothing_and_a_misspelt_key_are_refused_before_anything_runs(sweep, tmp_path):
    for word, message in (("seed=1", "nothing is varied"), ("sede=0,1", "sede")):
        done = sweep("tracking", word)
        assert done.code == 2 and message in done.err and done.err.count("\n") == 1
    assert not (tmp_path / "trained").exists()


def test_on_gpus_a_sweep_takes_the_keys_of_the_recipe_that_it_runs(sweep, tmp_path, monkeypatch):
    monkeypatch.setenv("NUM_GPUS", "8")
    assert sweep(*OF_SMALL).code == 0
    assert [line.split()[2] for line in notes(tmp_path / "trained")] == ["+experiment=small"] * 2


@pytest.mark.parametrize(
    ("options", "line", "code"),
    [
        (["--slurm"], OF_SMALL, 0),
        (["--slurm"], OF_THE_CPU, 2),
        (["--slurm", "--sbatch=--gpus-per-node=0"], OF_SMALL, 2),
        (["--slurm", "--sbatch=--gpus-per-node=0"], OF_THE_CPU, 0),
        (["--table"], OF_SMALL, 0),
        (["--table"], OF_THE_CPU, 0),
    ],
)
def test_a_login_node_checks_the_runs_for_the_machine_that_they_get(sweep, options, line, code):
    assert sweep(*options, *line).code == code


def test_in_an_allocation_the_runs_may_get_gpus_that_the_sweep_does_not_see(sweep, tmp_path, monkeypatch):
    write_script(tmp_path / "srun", "exit 0")
    monkeypatch.setenv("SLURM_JOB_ID", "7")
    assert sweep(*OF_SMALL).code == 0


def test_a_line_for_gpus_is_refused_without_them_with_the_remedy(sweep):
    done = sweep(*OF_SMALL)
    assert done.code == 2 and "with --slurm" in done.err and "clip_points" in done.err


def test_a_key_that_the_runs_would_refuse_as_unread_is_refused_at_once(sweep):
    done = sweep("tracking", "+sede=0,1")
    assert done.code == 2 and "nothing in this run reads this key" in done.err


def test_the_same_line_continues_what_failed_and_leaves_out_what_is_finished(sweep, tmp_path):
    words = ("--jobs", "2", "--name", "mine", "tracking", "seed=0,1,2", "total_steps=3")
    first = sweep(*words)
    assert first.code == 1, first.err
    assert first.out.count("| finished |") == 2 and first.out.count("| exit code 1 |") == 1
    (tmp_path / "mend").touch()
    assert sweep(*words).out.count("| finished |") == 3
    trained, folder = notes(tmp_path / "trained"), tmp_path / "outputs" / "sweeps" / "mine"
    assert sorted(words.split("seed=")[1][0] for words in trained) == ["0", "1", "1", "2"]
    assert notes(tmp_path / "daemons") == ["alone"] * 4  # else kill_process of one run would end the sweep
    assert trained[-1].endswith(f"total_steps=3 paths.output_dir='{folder}/seed=1' resume=auto")
    assert (folder / "table.csv").read_text().startswith("seed,best val/AJ,last,state,folder\n")


def test_a_sweep_that_is_stopped_lets_its_runs_save_and_starts_no_more(started, sweep, tmp_path):
    (tmp_path / "long").touch()
    line = ("--jobs", "2", "--name", "mine", "tracking")
    begun = started("bash", str(ROOT / "scripts" / "sweep.sh"), *line, "seed=0,2,3")
    wait_for(lambda: len(notes(tmp_path / "trained")) == 2)
    again = sweep(*line, "seed=0,2")  # both are running: it would overwrite them
    assert again.code == 0 and again.err.count("running already") == 2
    begun.send_signal(signal.SIGTERM)
    assert begun.wait(60) == 75
    assert notes(tmp_path / "trained")[2:] == ["saved", "saved"]
    codes = (tmp_path / "outputs" / "sweeps" / "mine").glob("*/exit_code")
    assert [path.read_text() for path in codes] == ["75\n", "75\n"]


def test_an_array_job_has_a_line_for_each_run_that_is_not_queued_or_finished(sweep, tmp_path):
    line = ("--slurm", "--sbatch=--time=1:00:00", "--name", "mine", "tracking", "seed=0,1,2")
    assert sweep(*line).code == 0
    order, *words = (tmp_path / "submitted").read_text().split()
    assert words == ["--parsable", "--array=0-2%8", "--time=1:00:00", str(ROOT / "scripts" / "train.slurm")]
    runs = [Path(line) for line in notes(Path(order))]
    assert [run.name for run in runs] == ["seed=0", "seed=1", "seed=2"]
    assert notes(runs[2] / "words")[:2] == ["tracking", "seed=2"]
    (tmp_path / "queue").write_text("417_0\n416_1\n417_2\n")
    assert sweep(*line).code == 0
    order, _, array, *_ = (tmp_path / "submitted").read_text().split()
    assert notes(Path(order)) == [str(runs[1])] and array == "--array=0-0%8"
    (tmp_path / "submitted").unlink()
    (tmp_path / "queue").write_text("417_0\n417_2\n")
    (runs[1] / "exit_code").write_text("0\n")
    assert sweep(*line).code == 0 and not (tmp_path / "submitted").exists()
    (tmp_path / "queue").unlink()
    done = sweep(*line)
    assert done.code == 2 and "squeue ended with exit code 1" in done.err


def test_the_table_has_the_best_first_and_the_later_value_of_a_repeated_step(tmp_path):
    logged = {0: [{1: 0.2, 2: 0.4, 3: 0.3}], 1: [{1: 0.6, 2: 0.9}, {2: 0.5}], 2: []}  # for each start
    combinations = [[f"seed={i}"] for i in logged]
    runs = [sweep_tool.make_run("tracking", words, combinations, tmp_path) for words in combinations]
    for run, starts in zip(runs, logged.values(), strict=True):
        for values in starts:
            with SummaryWriter(str(run.folder / "tensorboard" / "v")) as writer:
                for step, value in values.items():
                    writer.add_scalar("val/AJ", value, step)
    rows = sweep_tool.sorted_rows(runs, "val/AJ", "max")
    best = [(row["seed"], row["best val/AJ"]) for row in rows]
    assert best == [("1", "0.6000"), ("0", "0.4000"), ("2", "")]
    sweep_tool.write_tables(tmp_path, sweep_tool.sorted_rows(runs, "val/AJ", "min"))
    assert notes(tmp_path / "table.md")[2:] == [
        "| 0 | 0.2000 | 0.3000 | not started | seed=0 |",
        "| 1 | 0.5000 | 0.5000 | not started | seed=1 |",
        "| 2 |  |  | not started | seed=2 |",
    ]
