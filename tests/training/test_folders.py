"""Two runs never share a folder, and a run that starts again gets its own back."""

import errno
import os
import signal
import subprocess
import sys
import threading
from contextlib import ExitStack
from pathlib import Path
from unittest.mock import patch

import pytest
from training_runs import NO_VALIDATION, SMALL, hooks, run

from retracker.configuration import compose_config
from retracker.launch import DATE, MAY_SEARCH
from retracker.launch.folders import LOCK, claim, own_folder
from retracker.train import main
from retracker.training.identity import run_to_resume, store_config

TORCHRUN = {"TORCHELASTIC_RUN_ID": "mine", "RANK": "0", "WORLD_SIZE": "2"}
TORCHRUN |= {"LOCAL_WORLD_SIZE": "2", "GROUP_WORLD_SIZE": "1"}
SLURM = {"SLURM_STEP_ID": "0", "SLURM_PROCID": "0", "SLURM_NTASKS": "2", "SLURM_NTASKS_PER_NODE": "2"}
IN_USE = "another run is using this folder"
HOLDER = """
import os, sys
from pathlib import Path
from retracker.launch.folders import claim
with claim(Path(sys.argv[1])):
    if os.fork() == 0:  # a data worker
        print("forked", flush=True)
    sys.stdin.read()
"""


@pytest.fixture(autouse=True)
def outputs(tmp_path):
    with patch.dict(os.environ, RETRACKER_OUTPUTS=str(tmp_path)):  # a run leaves its date there
        os.environ.pop(DATE, None)
        yield


@pytest.fixture
def begin():
    """Gives a run, in an environment of its own, its folder until the test ends; returns the folder."""

    def folder_of(environ, *words):
        words = ["name=trial", *words]
        with patch.dict(os.environ, environ):
            cfg = going_on.enter_context(own_folder(compose_config("train", words), words))
            assert os.environ[DATE] == cfg.paths.date and MAY_SEARCH not in os.environ  # for its other ranks
        return Path(cfg.paths.output_dir)

    with ExitStack() as going_on:
        yield folder_of


def test_runs_of_the_same_second_get_a_folder_each(begin):
    folders = [begin({DATE: "now", MAY_SEARCH: "1"}) for _ in range(3)]
    assert [folder.name for folder in folders] == ["now", "now_2", "now_3"]
    with pytest.raises(ValueError, match=IN_USE):
        begin({DATE: "now_2"})


@pytest.mark.parametrize(
    ("environ", "words"),
    [
        ({DATE: "mine"}, []),
        ({}, ["paths.date=mine"]),
        ({}, ["paths.output_dir=${paths.outputs}/trial/mine"]),
        (TORCHRUN | {DATE: "mine"}, []),
        (TORCHRUN | {DATE: "mine", MAY_SEARCH: "1"}, []),  # its other ranks would not learn of a number
        (SLURM | {DATE: "mine"}, []),
    ],
)
def test_a_named_folder_in_use_is_refused(environ, words, begin):
    begin({DATE: "mine"})
    with pytest.raises(ValueError, match=IN_USE):
        begin(environ, *words)


@pytest.mark.parametrize(
    "rank", [{"LOCAL_RANK": "1"}, {"NODE_RANK": "1"}, TORCHRUN | {"RANK": "1"}, SLURM | {"SLURM_PROCID": "1"}]
)
def test_other_ranks_join_the_first(rank, begin):
    assert begin({DATE: "mine"}) == begin(rank | {DATE: "mine"})


@pytest.mark.parametrize(
    "restart",
    [
        TORCHRUN | {"TORCHELASTIC_RESTART_COUNT": "1"},
        TORCHRUN | {"GROUP_WORLD_SIZE": "2", "LOCAL_WORLD_SIZE": "1"},
        SLURM | {"SLURM_RESTART_COUNT": "1"},
    ],
)
def test_a_restart_waits_for_the_start_before_it(restart, begin, tmp_path):
    folder, is_held = tmp_path / "trial/mine", threading.Event()
    folder.mkdir(parents=True)

    def save_slowly():
        with claim(folder):
            is_held.set()
            threading.Event().wait(1.5)
            (folder / "saved").touch()

    threading.Thread(target=save_slowly).start()
    is_held.wait()
    assert (begin(restart | {DATE: "mine"}) / "saved").exists()


@pytest.mark.skipif(sys.platform != "linux", reason="data workers are forks only on Linux")
def test_a_killed_run_frees_its_folder_although_its_workers_live_on(tmp_path):
    words = [sys.executable, "-c", HOLDER, tmp_path]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout.readline() == b"forked\n"
        with pytest.raises(ValueError, match=IN_USE), claim(tmp_path):
            pass
        holder.send_signal(signal.SIGKILL)
        holder.wait()
        with claim(tmp_path):
            pass


@pytest.mark.parametrize("code", [errno.ENOSYS, errno.ENOLCK, errno.EOPNOTSUPP])
def test_without_locks_runs_begin_and_unnamed_ones_stay_apart(code, begin, monkeypatch, caplog):
    def refuse(*_):
        raise OSError(code, os.strerror(code))

    monkeypatch.setattr(pytest.importorskip("fcntl"), "flock", refuse)
    first, second = (begin({DATE: "now", MAY_SEARCH: "1"}) for _ in range(2))
    assert first != second and begin({DATE: "now"}) == first and "cannot be locked" in caplog.text


@pytest.mark.parametrize(
    "words", [SMALL, [*SMALL, "resume=auto"], [*SMALL, "pilot_minutes=1"], ["+experiment=parts", "ckpt=tiny"]]
)
def test_a_command_is_refused_in_one_line_before_it_writes(words, tmp_path, capsys):
    with claim(tmp_path):
        files = set(tmp_path.rglob("*"))
        assert run(tmp_path, base=words, command=main) == 2 and set(tmp_path.rglob("*")) == files
    [line] = capsys.readouterr().err.splitlines()
    assert IN_USE in line


def test_resume_auto_does_not_enter_a_run_that_is_being_trained(tmp_path, capsys):
    words, codes = [*SMALL, NO_VALIDATION, "name=trial", "total_steps=1"], []

    def repeat_the_command(_):
        del os.environ[DATE]
        codes.append(main([*words, "resume=auto"]))

    assert run(None, callback=hooks(teardown=repeat_the_command), command=lambda _: main(words)) == 0
    assert codes == [2] and IN_USE in capsys.readouterr().err
    assert len(list(tmp_path.glob("trial/*"))) == 1


def test_a_mistake_leaves_no_folder(tmp_path):
    assert main([*SMALL, "name=trial", "resume=3"]) == 2 and not list(tmp_path.glob("trial/*"))


def test_a_run_without_a_checkpoint_is_found_only_while_it_is_going_on():
    cfg = compose_config("train", [*SMALL, "resume=auto"])
    folder = Path(cfg.paths.output_dir).with_name("earlier")
    with claim(folder):
        store_config(cfg, folder, is_fresh=True)
        assert run_to_resume(cfg) == folder
    (folder / LOCK).touch()  # as SIGKILL leaves it
    assert run_to_resume(cfg) is None
