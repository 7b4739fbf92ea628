#!/usr/bin/env bash
# Run the tests that need a GPU, time tracking on it and on the CPU, and print a report:   bash scripts/gpu_report.sh > report.md
# CUDA_VISIBLE_DEVICES chooses among several GPUs. Arguments go to tools/benchmark.py, such as --ckpt dino or --threads 8.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

source scripts/install.sh
# Installing takes minutes and gigabytes, and the PyTorch that it brings knows only NVIDIA's GPUs and Apple's.
if [[ ! -x "$PYTHON" && "$(uname -sm)" != "Darwin arm64" ]] && ! nvidia-smi -L >/dev/null 2>&1; then
    echo "gpu_report: nvidia-smi finds no GPU here, and this is no Mac with Apple silicon; nothing was installed" >&2
    exit 2
fi
install_unless_importable pytest,retracker.train >&2
device=$("$PYTHON" -c 'from retracker.devices import best_device; print(best_device())')
if [[ "$device" == cpu ]]; then
    echo "gpu_report: the PyTorch in $VENV finds no GPU that can track; $PYTHON -m torch.utils.collect_env shows its build and the driver" >&2
    exit 2
fi

# A part that fails is what the report is for: the others still run.
code=0
section() {
    printf '\n## %s\n\n```\n' "$1"
    "$PYTHON" "${@:2}" 2>&1 || code=1
    printf '```\n'
}

echo "# ReTracker $(git describe --always --dirty 2>/dev/null) on $device"
section "Machine" -W ignore::RuntimeWarning -m torch.utils.collect_env
section "Tracking and training" -m pytest -q -rs tests/tracking/test_real_gpu.py
if [[ "$device" == cuda* ]]; then section "Tests for CUDA" -m pytest -q -rs -m gpu; fi
section "Speed on $device" tools/benchmark.py --ckpt tiny --table "$@" --device "$device"
section "Speed on the CPU" tools/benchmark.py --ckpt tiny --table "$@" --device cpu
exit "$code"
