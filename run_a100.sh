#!/usr/bin/env bash
# Train, by the same line on a laptop, on one GPU or eight, and on every node of many:
#
#     bash run_a100.sh tracking [hydra overrides]
#     bash run_a100.sh tracking data.batch_size=4 resume=auto
#     bash run_a100.sh --pilot tracking [hydra overrides]   # 20 minutes of it (pilot_minutes=): memory, speed, days; keeps nothing
#
# With GPUs, `tracking` is the recipe +experiment=base, or with model=small that of small. Each recipe says by its key by_machine which
# model and data it gets with GPUs and without them (docs/cluster.md); retracker/commands/recipe.py reads that. Data come from
# data_root=, RETRACKER_DATA or the site's data root (./data where there is no site). Overrides come last and win.
#
# It finds out by itself where it is: in a SLURM allocation (it calls srun), in a step of one (one task per GPU: they are the
# processes; one per node: scripts/train_elastic.sh starts one process per GPU), under torchrun --no-python, on one of several nodes
# (RETRACKER_NNODES: scripts/train_elastic.sh), or alone. Where something may start it again (scripts/daemon.sh, too) it adds resume=auto. It looks at the
# machine before it starts (tools/preflight.py), and ends with code 2 if something must be put right first.
#
#     PYTHON                   another interpreter than .venv/bin/python or python
#     RETRACKER_SITE           a file of configs/paths, where it is not recognised by host name or folder
#     RETRACKER_DATA, RETRACKER_OUTPUTS   where data lie and outputs go, whatever the site says
#     RETRACKER_SKIP_CHECKS=1  (or --skip-checks) start without looking at the machine
#     RETRACKER_TORCHRUN       words for torchrun (retracker/launch/elastic.py), from scripts/train_elastic.sh
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

pilot=()
while [[ "${1:-}" == --skip-checks || "${1:-}" == --pilot ]]; do
    if [[ "$1" == --pilot ]]; then pilot=(pilot_minutes=20); else export RETRACKER_SKIP_CHECKS=1; fi
    shift
done
if [[ $# -eq 0 || "$1" == -* ]]; then
    echo "usage: bash run_a100.sh [--pilot] [--skip-checks] EXPERIMENT [hydra overrides]; experiments: $(cd configs/experiment && echo *.yaml | sed 's/\.yaml//g')" >&2
    exit 2
fi
experiment=$1
shift
set -- ${pilot[@]+"${pilot[@]}"} "$@"
source scripts/python.sh
choose_python
export PYTHONPATH="$PWD${PYTHONPATH:+:$PYTHONPATH}" # tools, too, are of this checkout

# In an allocation, but in none of its steps: its batch script, or salloc's terminal, whose step has a number of SLURM's own.
if [[ -n "${SLURM_JOB_ID:-}" && "${SLURM_STEP_ID:-4294967290}" -ge 4294967280 && -z "${TORCHELASTIC_RUN_ID:-}" ]] && command -v srun >/dev/null; then
    [[ -z "${SLURM_CPUS_PER_TASK:-}" ]] || export SRUN_CPUS_PER_TASK=$SLURM_CPUS_PER_TASK # since SLURM 22.05 not by itself
    # A name of its own: Lightning takes steps called "bash" or "interactive" for terminals.
    exec srun --job-name=retracker --kill-on-bad-exit=0 --wait=60 bash run_a100.sh "$experiment" "$@"
fi
num_gpus=$("$PYTHON" -c 'from retracker.devices import usable_gpus; print(len(usable_gpus()))')
launch=("$PYTHON") launcher=alone processes=()
if [[ -n "${TORCHELASTIC_RUN_ID:-}" ]]; then
    launcher=torchrun
elif [[ -n "${RETRACKER_TORCHRUN:-}" ]]; then
    read -ra options <<<"$RETRACKER_TORCHRUN"
    unset RETRACKER_TORCHRUN
    launcher=torchrun launch+=(-m retracker.launch.elastic "${options[@]}") processes=(--processes "$RETRACKER_PROCESSES")
elif [[ -n "${SLURM_STEP_ID:-}" ]] && source scripts/slurm_step.sh && in_step; then
    launcher=SLURM
    if [[ "${SLURM_NTASKS:-1}" -eq "${SLURM_NNODES:-1}" && "${RETRACKER_PROCESSES:-$num_gpus}" -gt 1 ]]; then
        exec bash scripts/train_elastic.sh "$experiment" "$@"
    fi
elif [[ -n "${RETRACKER_NNODES:-}" && "${RETRACKER_NNODES:-}" != 1 ]]; then
    exec bash scripts/train_elastic.sh "$experiment" "$@"
fi

num_workers() { # of each process: its share of the cores that the quota grants, less one for itself; 1 to 8
    local cores sharing=${LOCAL_WORLD_SIZE:-${RETRACKER_PROCESSES:-$num_gpus}}
    cores=$("$PYTHON" -c 'import retracker.host; print(retracker.host.num_granted_cores())')
    [[ "$launcher" != alone || ! " $* " =~ .*\ trainer\.devices=([1-9][0-9]*)\  ]] || sharing=${BASH_REMATCH[1]}
    [[ "$launcher" != SLURM ]] || sharing=1 # each task has its own cores
    local spare=$((cores / sharing - 1))
    echo $((spare < 1 ? 1 : spare > 8 ? 8 : spare))
}
workers=0
[[ "$num_gpus" -eq 0 ]] || workers=$(num_workers "$@")
leading=$("$PYTHON" -m retracker.commands.recipe "$num_gpus" "$workers" "$experiment" "$@")
words=()
while IFS= read -r word; do words+=("$word"); done <<<"$leading"
if [[ "$launcher" != alone || -n "${RETRACKER_DAEMON:-}" ]]; then
    words+=(resume=auto)
elif [[ -z "${RETRACKER_DATE:-}" ]]; then # the folder that the checks speak of; the training takes it if it is free
    export RETRACKER_DATE=$(date +%Y-%m-%d_%H-%M-%S) RETRACKER_MAY_SEARCH=1
fi
words+=("$@")
echo "$num_gpus GPUs, $launcher: ${words[*]}"
if [[ -z "${RETRACKER_SKIP_CHECKS:-}" && -f tools/preflight.py ]]; then
    "$PYTHON" tools/preflight.py ${processes[@]+"${processes[@]}"} "${words[@]}"
fi
exec "${launch[@]}" -m retracker.train "${words[@]}"
