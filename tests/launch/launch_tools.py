"""Fake commands, and waiting for what another process does."""

import platform
import shlex
import socket
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

ROOT = Path(__file__).parents[2]


def write_script(path, text):
    path.write_text(f"#!/bin/bash\n{text}\n")
    path.chmod(0o755)
    return path


def write_python(path, text, version=None):
    """An interpreter that tells its version, by default the required one, and otherwise runs shell code."""
    told = f"Python {version or platform.python_version()}"
    return write_script(path, f'if [[ "$1" == -V ]]; then echo {told}; exit; fi\n{text}')


def fake_python(folder, training, checks=":"):
    """An interpreter that answers what scripts ask, and runs shell code as a training and as the checks."""
    cases = f"""
        *num_granted_cores*) echo "${{NUM_CORES:-96}}" ;;
        -c*) echo "${{NUM_GPUS:-0}}" ;;
        *commands.recipe*) exec {shlex.quote(sys.executable)} "$@" ;;
        *tools/preflight.py*) {checks} ;;
        *) {training} ;;"""
    return write_python(folder / "python", f'case "$*" in {cases}\nesac')


def bash(script, *words, **how):
    """Run a script of the repository to its end."""
    return subprocess.run(["bash", ROOT / script, *words], capture_output=True, text=True, timeout=300, **how)


def unused_port():
    """A port that nobody listens on."""
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        return free.getsockname()[1]


def wait_for(condition, seconds=120):
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.02)


def notes(path):
    """The lines of a file in which started commands leave notes."""
    return path.read_text().splitlines() if path.exists() else []


def called(main, words, capsys):
    """Call a command in this process: its exit code and what it printed."""
    try:
        code = main(list(words))
    except SystemExit as ended:
        code = ended.code
    said = capsys.readouterr()
    return SimpleNamespace(code=code, out=said.out, err=said.err)
