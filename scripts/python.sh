# shellcheck shell=bash
# Sourced by the other scripts, from the top of the repository: it finds the Python that .python-version names.

PYTHON_VERSION=$(<"$(dirname "${BASH_SOURCE[0]}")/../.python-version")

is_required_python() {
    [[ "$("$1" -V 2>/dev/null)" == "Python $PYTHON_VERSION."* ]]
}

# Print the name of that interpreter. The active one comes first, because it may hold the packages.
find_python() {
    local candidate
    for candidate in python python3 "python$PYTHON_VERSION"; do
        if is_required_python "$candidate"; then
            echo "$candidate"
            return
        fi
    done
    echo "ReTracker needs Python $PYTHON_VERSION: install it with \`uv python install $PYTHON_VERSION\` or from python.org, and run this again." >&2
    return 2
}

# For a script that installs nothing: PYTHON is the user's choice, or else the interpreter of .venv or of the PATH.
choose_python() {
    if [[ -z "${PYTHON:-}" ]]; then
        PYTHON=.venv/bin/python
        [[ -x "$PYTHON" ]] || PYTHON=$(find_python)
    fi
    refuse_another_python
}

refuse_another_python() {
    if ! is_required_python "$PYTHON"; then
        echo "ReTracker needs Python $PYTHON_VERSION, which $PYTHON is not: make a new environment, as docs/install.md says." >&2
        return 2
    fi
}
