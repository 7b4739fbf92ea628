"""scripts/gpu_report.sh, with an interpreter that only says what it was asked."""

import os
import subprocess

import pytest
from launch_tools import ROOT, bash, write_python, write_script


@pytest.fixture
def report(tmp_path):
    def run(device, failing="nothing"):
        (tmp_path / "bin").mkdir()
        answers = f'case "$*" in *best_device*) echo {device} ;; *{failing}*) exit 1 ;; *) echo "$*" ;; esac'
        write_python(tmp_path / "bin/python", answers)
        told = {**os.environ, "RETRACKER_VENV": str(tmp_path)}
        command = ["bash", ROOT / "scripts/gpu_report.sh", "--threads", "8"]
        return subprocess.run(command, env=told, capture_output=True, text=True, check=False)

    return run


@pytest.mark.parametrize("device", ["cuda", "mps"])
def test_the_gpu_is_timed_beside_the_cpu(report, device):
    done = report(device)
    timed = [line.split()[-3:] for line in done.stdout.splitlines() if "benchmark.py" in line]
    assert (done.returncode, timed) == (0, [["8", "--device", device], ["8", "--device", "cpu"]])


def test_a_failing_test_shows_in_the_exit_code_and_the_report_goes_on(report):
    done = report("cuda", failing="test_real_gpu")
    assert done.returncode == 1 and "--device cpu" in done.stdout


def test_without_a_gpu_there_is_no_report(report):
    done = report("cpu")
    assert (done.returncode, done.stdout) == (2, "") and "no GPU" in done.stderr


def test_without_a_gpu_nothing_is_installed(tmp_path):
    write_script(tmp_path / "uname", "echo Linux x86_64")
    write_script(tmp_path / "nvidia-smi", "exit 9")
    write_python(tmp_path / "python", "false")  # cannot make an environment
    told = os.environ | {"RETRACKER_VENV": str(tmp_path / "new"), "PATH": f"{tmp_path}:{os.environ['PATH']}"}
    done = bash("scripts/gpu_report.sh", env=told)
    assert (done.returncode, done.stdout) == (2, "") and "nothing was installed" in done.stderr
