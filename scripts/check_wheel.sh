#!/usr/bin/env bash
# Install the wheel in a new environment, and run README's first commands and a short training there.
#   bash scripts/check_wheel.sh lowest    with the lowest version that setup.py allows of each package
#   bash scripts/check_wheel.sh newest    with the newest versions, as a new user gets them
# PyTorch is that of .venv (or RETRACKER_VENV). --help lists further options.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export OMP_NUM_THREADS="${OMP_NUM_THREADS:-1}"

source scripts/install.sh
install_unless_importable "packaging, setuptools, torchvision"
exec "$PYTHON" scripts/check_wheel.py --limits "$(print_limits)" "$@"
