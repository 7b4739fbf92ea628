#!/usr/bin/env bash
# Check style and types, and run the whole suite; arguments go to pytest:   bash scripts/test.sh --slow -k birth
# RETRACKER_NEWEST=1 tests with the newest version of every package, instead of those that are known to work.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export OMP_NUM_THREADS="${OMP_NUM_THREADS:-1}"
export OMP_WAIT_POLICY=PASSIVE  # tests with two threads must not spin on the core of the other process

source scripts/install.sh
install_retracker
"$PYTHON" -m ruff check .
"$PYTHON" -m ruff format --check .

# For other systems mypy leaves out the packages, which take most of its time. What it says without them is void, but for
# the names that the standard library lacks there.
check_annotations() {
    local system report
    "$PYTHON" -m mypy || return
    for system in darwin win32; do
        report=$("$PYTHON" -m mypy --platform "$system" --no-site-packages --cache-dir ".mypy_cache/$system") || (($? == 1)) || return
        if grep -E 'error: Module( "[^"]+")? has no attribute' <<<"$report"; then
            echo "$system lacks these names: guard them with sys.platform" >&2
            return 1
        fi
    done
}

# Two processes of one thread each: two threads in each would wait for one another.
run=("$PYTHON" -m pytest -n "${RETRACKER_TEST_PROCESSES:-2}" --dist loadfile -rs --durations=15)
if (($#)); then
    check_annotations
    exec "${run[@]}" "$@"
fi

# These also compare every call with its annotations, shapes of tensors included. It more than doubles their time.
annotated=(tests/{geometry,losses,metrics,visualize} tests/models/test_{parts,attention}.py
    tests/tracking/test_{tracking,subpixel}.py tests/data/test_{augment,contract,supervision}.py
    tests/benchmarks/test_benchmark_contract.py tests/training/test_training_parts.py)
check_types() {
    check_annotations && "$PYTHON" -m pytest -rs --jaxtyping-packages=retracker,beartype.beartype "${annotated[@]}"
}

# Both at once, so that no core idles while a test waits for a process. A pipeline, so that Ctrl-C ends both.
log=$(mktemp)
trap 'cat "$log"; rm "$log"' EXIT
check_types >"$log" 2>&1 | "${run[@]}" "${annotated[@]/#/--ignore=}"
