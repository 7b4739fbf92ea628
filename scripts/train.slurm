#!/bin/bash
# One training as a SLURM job, on as many nodes as it is given; before time runs out, or when it is preempted, it saves, is
# queued again under the same job id, and goes on where it was:
#
#     sbatch --nodes=2 --gpus-per-node=8 --ntasks-per-node=8 scripts/train.slurm tracking [hydra overrides]
#     sbatch --nodes=2 --gpus-per-node=8 --ntasks-per-node=1 scripts/train.slurm tracking    # torchrun on each node instead
#
# Options before the script's name replace the lines below; --account and --partition are your cluster's. One task per GPU needs
# --gpus-per-node (not --gpus-per-task). A job takes its outputs' folder from its id; RETRACKER_DATE=<the name of a folder>
# sbatch ... goes on with an earlier one. What breaks off by itself is queued again, too, unless something must be put right first
# (exit code 2), or it has broken off three times in a row within half an hour of its start: counted in a file of
# RETRACKER_OUTPUTS (outputs)/requeues. RETRACKER_MAX_REQUEUES (100) bounds how often a job is queued again in all. scancel ends it
# for good.
#SBATCH --job-name=retracker
#SBATCH --nodes=1
#SBATCH --ntasks-per-node=8
#SBATCH --gpus-per-node=8
#SBATCH --cpus-per-task=12
#SBATCH --time=24:00:00
#SBATCH --requeue
#SBATCH --open-mode=append
#SBATCH --signal=B:USR1@180
#SBATCH --output=slurm-%x-%j.log
set -euo pipefail
cd "${SLURM_SUBMIT_DIR:-.}" # SLURM runs a copy of this file
if [[ ! -f run_a100.sh ]]; then
    echo "submit from the top of the repository: there is no run_a100.sh in $PWD" >&2
    exit 2
fi
if [[ -z "${SLURM_JOB_ID:-}" ]]; then
    echo "usage: sbatch [options] scripts/train.slurm EXPERIMENT [hydra overrides]" >&2
    exit 2
fi
finished=/dev/null
if [[ -n "${RETRACKER_SWEEP:-}" ]]; then # one run of scripts/sweep.sh: of this task's line in its list
    run=$(sed -n "$((SLURM_ARRAY_TASK_ID + 1))p" "$RETRACKER_SWEEP")
    mapfile -t words <"$run/words"
    set -- "${words[@]}"
    finished=$run/exit_code
fi
job=$SLURM_JOB_ID
[[ -z "${SLURM_ARRAY_JOB_ID:-}" ]] || job="${SLURM_ARRAY_JOB_ID}_$SLURM_ARRAY_TASK_ID"
export RETRACKER_DATE=${RETRACKER_DATE:-job$job} # the same in every step and after every requeue

# srun's exit code is the highest of all tasks: 70 or 137 of one hides the 2 of another. Who ends with 2 therefore removes this file,
# which holds a line for each time in a row that the job broke off.
broken=${RETRACKER_OUTPUTS:-outputs}/requeues/$job
mkdir -p "$(dirname "$broken")"
[[ "${SLURM_RESTART_COUNT:-0}" -gt 0 ]] || rm -f "$broken"
touch "$broken"
export RETRACKER_REQUEUES=$broken

# Only this shell gets the warning (B:). It hands it on to the processes of training, which stop within two batches, save and end with
# code 75. bash runs a trap only between commands, so srun is waited for in the background.
warned="" ended="" step=""
trap 'warned=1; kill -s USR1 "$step" 2>/dev/null || true' USR1
trap 'ended=1' TERM
[[ -z "${SLURM_CPUS_PER_TASK:-}" ]] || export SRUN_CPUS_PER_TASK=$SLURM_CPUS_PER_TASK # srun asks for it anew since SLURM 22.05
# SLURM's own remedy for one task that dies, ending the others at once, would also hit those that are still saving: 60 s for them.
srun --job-name=retracker --kill-on-bad-exit=0 --wait=60 bash run_a100.sh "$@" &
step=$!
job_state=""
while true; do # a signal interrupts wait, too
    code=0
    wait "$step" || code=$?
    if [[ -n "$ended" && -z "$job_state" ]]; then
        job_state=$(squeue --noheader --jobs="$SLURM_JOB_ID" --Format=State,Reason,PreemptTime || echo unknown)
        # What SLURM ends has got SIGTERM itself. Else only this shell has, and srun would kill its tasks for one.
        [[ "$job_state" == COMPLETING* ]] || kill -s USR1 "$step" 2>/dev/null || true
    fi
    kill -0 "$step" 2>/dev/null || break
done
cat "$broken" >/dev/null 2>&1 || code=2 # asked by opening it: network drives answer other questions from memory
echo "$code" >"$finished"

not_again() {
    rm -f "$broken"
    [[ -z "${1:-}" ]] || echo "$1: not queued again by this script" >&2
    exit "$code"
}
[[ "$code" -ne 0 && "$code" -ne 2 ]] || not_again
# SIGTERM comes at the end of the time, from preemption, and from scancel, after which the job must not come back.
[[ -z "$ended" || "$job_state" =~ TimeLimit|[0-9]T[0-9] ]] || not_again "ended from outside (exit code $code)"
if [[ "${SLURM_RESTART_COUNT:-0}" -ge "${RETRACKER_MAX_REQUEUES:-100}" ]]; then
    not_again "exit code $code, and queued again ${SLURM_RESTART_COUNT:-0} times already"
fi
if [[ "$code" -eq 75 || -n "$warned$ended" || "$SECONDS" -ge 1800 ]]; then
    rm -f "$broken"
else
    echo "$code" >>"$broken"
    if [[ "$(wc -l <"$broken")" -ge 3 ]]; then
        not_again "broken off three times in a row, soon after its start (exit codes $(paste -sd ' ' "$broken"))"
    fi
fi
echo "stopped before its last step (exit code $code): queueing $job again"
scontrol requeue "$job"
