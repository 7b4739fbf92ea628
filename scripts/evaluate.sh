#!/usr/bin/env bash
# Every benchmark that is found under DATA_ROOT, and one table of all of them at the end:
#   bash scripts/evaluate.sh CKPT DATA_ROOT [key=value ...]
# CKPT is a path or a packaged name (tiny). One process runs on each GPU, or else on each CPU core that the quota grants;
# RETRACKER_PROCESSES says how many instead. Started again with the same words after it was stopped, it goes on where it was.
# It uses .venv, or else the active Python, and needs a network only to install ReTracker where that lacks a package.
set -euo pipefail
if [[ $# -lt 2 || "$1" == -* ]]; then
    echo "usage: bash scripts/evaluate.sh CKPT DATA_ROOT [key=value ...]" >&2
    exit 2
fi
CKPT=$1 DATA_ROOT=$2
shift 2

here=$PWD # paths are the caller's
cd "$(dirname "${BASH_SOURCE[0]}")/.."
source scripts/install.sh
export PYTHONPATH="$PWD${PYTHONPATH:+:$PYTHONPATH}" # this checkout, whichever the interpreter has installed
[[ -x "$PYTHON" || -n "${RETRACKER_VENV:-}" ]] || PYTHON=$(command -v "$(find_python)") || exit 2
install_unless_importable retracker.eval
PYTHON=$(realpath --no-symlinks "$PYTHON")
cd "$here"

count='from retracker import devices, host; print(len(devices.usable_gpus()) or host.num_granted_cores())'
PROCESSES="${RETRACKER_PROCESSES:-$("$PYTHON" -c "$count")}"
if [[ ! "$PROCESSES" =~ ^[1-9][0-9]*$ ]]; then
    echo "RETRACKER_PROCESSES: expected a number of processes, got '$PROCESSES'" >&2
    exit 2
fi
quoted() { # a path may have spaces, commas and all else that means something in Hydra's grammar
    "$PYTHON" -c 'import sys; from retracker.configuration import quoted; print(quoted(sys.argv[1]))' "$1"
}
EVALUATE=(-m retracker.eval benchmark=all "ckpt=$(quoted "$CKPT")" "data_root=$(quoted "$DATA_ROOT")" "$@")
export OMP_NUM_THREADS="${OMP_NUM_THREADS:-1}"
if ((PROCESSES == 1)); then
    exec "$PYTHON" "${EVALUATE[@]}"
fi
exec "$PYTHON" -m torch.distributed.run --standalone --nproc-per-node "$PROCESSES" "${EVALUATE[@]}"
