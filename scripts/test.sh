#!/usr/bin/env bash
# Check style and types, and run tests.
#   bash scripts/test.sh                    the quick set below
#   bash scripts/test.sh --all [OPTIONS]    everything, with the slow tests and napari; options go to pytest
#   bash scripts/test.sh ARGUMENTS          what pytest makes of them, such as:   --slow -k birth
# RETRACKER_NEWEST=1 tests with the newest version of every package, instead of those that are known to work.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
export OMP_NUM_THREADS="${OMP_NUM_THREADS:-1}"
export OMP_WAIT_POLICY=PASSIVE # tests with two threads must not spin on the core of the other process

# About five minutes on two cores. A process takes the next file when it is free; tests/conftest.py puts long ones first.
quick=(
    tests/training/test_run.py::test_a_resumed_run_ends_exactly_where_an_unbroken_one_does
    tests/training/test_run.py::test_it_leaves_checkpoints_curves_and_pictures
    tests/detection/test_learning.py::test_it_finds_both_animals_and_keeps_them_apart
    tests/detection/test_learning.py::test_a_saved_detector_finds_the_same
    tests/detection/test_learning.py::test_the_command_learns_and_reports
    tests/tracking/test_{keyframes,pipeline,returns,packaged_tracks,driver,journal,way_back}.py
    tests/demo/test_demo_{review,server}.py
    tests/commands/test_track_command.py
    tests/media/test_label_{properties,files,meanings}.py
    tests/media/test_track_files.py
    tests/checkpoint/test_{targets,stored_settings}.py
    tests/test_{docs,api_reference,imports,result_tables}.py
    tests/{losses,metrics,geometry}
)

# With --all these compare every call with its annotations, shapes of tensors included. It more than doubles their time.
annotated=(tests/{geometry,losses,metrics,visualize} tests/models/test_{parts,attention}.py
    tests/tracking/test_{tracking,subpixel}.py tests/data/test_{augment,contract,supervision}.py
    tests/benchmarks/test_benchmark_contract.py tests/training/test_training_parts.py)

source scripts/install.sh
pytest=("$PYTHON" -m pytest -rfEs --durations=30)
# Two processes of one thread each: two threads in each would wait for one another.
parallel=("${pytest[@]}" -n "${RETRACKER_TEST_PROCESSES:-2}" --dist loadfile)

prepare() {
    bash scripts/javascript.sh
    if [[ -e "$VENV" ]]; then
        install_retracker "$@"
    else # pip would compile the packages on one core. Like pip, this passes over files that are no valid Python.
        PIP_COMPILE=false install_retracker "$@"
        "$PYTHON" -W ignore -m compileall -qq -j 0 "$VENV/lib" || true
    fi
    "$PYTHON" -m ruff check .
    "$PYTHON" -m ruff format --check .
    # With PYTHONDONTWRITEBYTECODE, as in most containers, each process that a test starts would do this again.
    "$PYTHON" -m compileall -q retracker
    # Each training asks git for changes, and leaves its index alone: in a new checkout git would read every file each time.
    git update-index -q --refresh >/dev/null 2>&1 || true
}

# For other systems mypy leaves out the packages, which take most of its time. What it says without them is void, but for
# the names that the standard library lacks there.
check_other_systems() {
    local system report
    for system in darwin win32; do
        report=$("$PYTHON" -m mypy --platform "$system" --no-site-packages --cache-dir ".mypy_cache/$system") || (($? == 1)) || return
        if grep -E 'error: Module( "[^"]+")? has no attribute' <<<"$report"; then
            echo "$system lacks these names: guard them with sys.platform" >&2
            return 1
        fi
    done
}

# What --all does beside the other tests. One failure hides no other.
check_the_rest() {
    local code=0
    "$PYTHON" -m mypy || code=$?
    check_other_systems || code=$?
    "$PYTHON" -m pytest -qq --collect-only --assert=plain "${quick[@]}" >/dev/null || code=$? # its names still exist
    # At a low priority these take the time in which other tests wait. 5: an option such as -k chose none of them.
    nice -n 7 "${pytest[@]}" --slow -p lazy_annotations --jaxtyping-packages=retracker,beartype.beartype "$@" "${annotated[@]}" || (($? == 5)) || code=1
    return "$code"
}

on_virtual_screen() {
    if command -v xvfb-run >/dev/null; then
        xvfb-run --auto-servernum --server-args="-screen 0 1280x800x24" "$@"
    else
        "$@"
    fi
}

# Types are checked while the tests run, and reported after them. In a pipeline, so that Ctrl-C ends both.
log=$(mktemp)
trap 'cat "$log"; rm "$log"' EXIT
if [[ "${1:-}" == --all ]]; then
    shift
    prepare test-labels
    check_the_rest "$@" >"$log" 2>&1 | on_virtual_screen "${parallel[@]}" --slow "${annotated[@]/#/--ignore=}" "$@"
else
    if (($# == 0)); then set -- "${quick[@]}"; fi
    prepare
    "$PYTHON" -m mypy >"$log" 2>&1 | "${parallel[@]}" "$@"
fi
