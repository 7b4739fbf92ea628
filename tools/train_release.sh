#!/usr/bin/env bash
# From packaged weights, or from XFeat's, to releasable weights of model=tiny_packaged:
#
#     bash tools/train_release.sh [MINUTES] [hydra overrides]    # trains for MINUTES, by default 10
#
# Steps: train, interpolate with the start, distil (unless the start is distilled), steerer, verifier, calibrate, compare.
# The start's verifier and thresholds are replaced only where held-out rendered clips show a clear gain, and so are
# the start weights themselves. Writes tiny.safetensors, and a folder with the candidate and the tables of this call.
# Run the same command again after an interruption. Nothing is installed: a gain on rendered clips can be a loss on
# real video, so measure new weights there (benchmark=tapvid_davis) before you copy them to retracker/weights/.
#
#     RETRACKER_START           tiny (default), other weights, or none: XFeat's, which needs many hours
#     RETRACKER_OUT             the folder to write into (outputs/release)
#     RETRACKER_VERIFIER_CLIPS  clips for the verifier: 24 to adapt that of the start, 200 for a new one
#     RETRACKER_STEERER_IMAGES  images to which the steerer is fitted (80)
#     RETRACKER_HELD_OUT_CLIPS  clips of each kind for calibration (4); the comparison takes twice as many
#     RETRACKER_DISTIL          options of `retracker weights distil`, whose defaults take two hours on one core
#
# Useful overrides: textures=<folder of videos or photographs> gives the sprites real textures; on a machine with a
# GPU, data.num_workers=14 renders on the CPU cores beside it.
set -euo pipefail
MINUTES=10
if [[ "${1:-}" =~ ^[0-9]+(\.[0-9]+)?$ ]]; then
    MINUTES="$1"
    shift
elif [[ $# -gt 0 && "$1" != *=* && "$1" != '~'* ]]; then
    echo "usage: $0 [MINUTES] [hydra overrides]" >&2
    exit 2
fi
cd "$(dirname "${BASH_SOURCE[0]}")/.."
OUT="${RETRACKER_OUT:-outputs/release}"
START="${RETRACKER_START:-tiny}"
HELD_OUT_CLIPS="${RETRACKER_HELD_OUT_CLIPS:-4}"
read -r -a DISTIL <<< "${RETRACKER_DISTIL:-}"
TEXTURES=()
for word in "$@"; do
    [[ "$word" != textures=* || "$word" == textures=null ]] || TEXTURES=("--$word")
done
source scripts/python.sh
choose_python
export PYTHONPATH="$PWD${PYTHONPATH:+:$PYTHONPATH}"
mkdir -p "$OUT"

weights() { "$PYTHON" -m retracker weights "$@"; }
evaluate() { "$PYTHON" -m retracker.eval benchmark=synthetic_val "baselines=[]" "ckpt='$1'" "paths.output_dir='$2'"; }

# holds FILE CONDITION: whether a Python condition holds for the `config` of a file of weights.
holds() {
    "$PYTHON" -c "
import sys
from retracker.checkpoint import read_weights
config, _ = read_weights(sys.argv[1])
sys.exit(not ($2))" "$1"
}

# make_once NAME ACTION ...: run an action that writes $RUN/NAME.safetensors, unless an interrupted call has done so.
make_once() {
    local file="$RUN/$1.safetensors"
    shift
    echo "== $1"
    [[ -f "$file" ]] || weights "$@" "$file"
    LATEST="$file"
}

# 1. Plan a chunk of training: averaged start weights, a fresh optimiser, and one schedule that ends with the time.
if [[ -f "$OUT/unfinished" ]]; then
    { read -r CHUNK; read -r STEPS; read -r START; read -r EXPERIMENT || EXPERIMENT=teacher; } < "$OUT/unfinished"
    echo "finishing chunk $CHUNK of $STEPS steps from $START"
else
    CHUNK="chunk_$(date +%Y%m%d_%H%M%S)"
    EXPERIMENT=teacher
    if [[ "$START" != none ]]; then # a copy: the weights that ship may be replaced while this runs
        weights convert "$START" "$OUT/$CHUNK/start.safetensors"
        START="$OUT/$CHUNK/start.safetensors"
        if holds "$START" 'config["backbone"].get("patch_stem") and config.get("verifier")'; then
            EXPERIMENT=fine_tune
        fi
    fi
fi
RUN="$OUT/$CHUNK"
if [[ "$START" == none ]]; then # with the student's fine level, so that nothing has to be pruned
    FROM=(+model.backbone.separate_fine=true "model.backbone.channels=[64,64,16]")
else
    FROM=("ckpt='$START'")
fi
if [[ ! -f "$OUT/unfinished" ]]; then
    STEPS="$("$PYTHON" tools/steps_in.py "$MINUTES" "$EXPERIMENT" "${FROM[@]}" "$@" | tail -n 1)"
    echo "chunk $CHUNK: $STEPS steps of +experiment=$EXPERIMENT in about $MINUTES minutes, from $START"
    printf '%s\n' "$CHUNK" "$STEPS" "$START" "$EXPERIMENT" > "$OUT/unfinished"
fi
# A new network cannot tell yet which of its points belong into its memory.
[[ "$START" != none ]] || FROM+=("module.supervision.forced_writes_until=$((STEPS / 4))")
VALIDATIONS=$((2 + STEPS / 2000))
INTERVAL=$(((STEPS + VALIDATIONS - 1) / VALIDATIONS))
STEPS=$((VALIDATIONS * INTERVAL)) # so that the last step is validated
SEED="$(($(cksum <<< "$CHUNK" | cut -d' ' -f1) % 1000000))" # no chunk shows what another one did

# 2. Train; the whole pipeline chooses best.ckpt.
if [[ ! -f "$RUN/trained.safetensors" ]]; then
    code=0
    "$PYTHON" -m retracker.train "+experiment=$EXPERIMENT" "paths.output_dir='$RUN'" "total_steps=$STEPS" \
        "trainer.val_check_interval=$INTERVAL" "seed=$SEED" resume=auto finish=false "${FROM[@]}" "$@" || code=$?
    if [[ $code -eq 75 ]]; then # told to stop, and saved
        echo "interrupted: run this again to finish the chunk" >&2
        exit 0
    fi
    [[ $code -eq 0 ]] || exit "$code"
fi
LATEST="$RUN/checkpoints/best.ckpt"
[[ -f "$LATEST" ]] || LATEST="$RUN/checkpoints/last.ckpt" # validation was switched off
make_once trained convert "$LATEST"
[[ "$START" == none ]] || make_once between interpolate "$START" "$LATEST"

# 3. Give a teacher the shape of the packaged network.
if holds "$LATEST" 'config["backbone"]["_target_"].endswith("XFeat") and not config["backbone"].get("patch_stem")'; then
    make_once distilled distil "$LATEST" ${DISTIL[@]+"${DISTIL[@]}"} --
    if holds "$LATEST" 'config["backbone"]["channels"][2] > 16'; then
        make_once pruned prune "$LATEST" ${TEXTURES[@]+"${TEXTURES[@]}"}
    fi
fi

# 4. The steerer for the new features, the verifier, and then the calibration, which judges the pipeline with both.
make_once steered steerer "$LATEST" --images "${RETRACKER_STEERER_IMAGES:-80}" ${TEXTURES[@]+"${TEXTURES[@]}"}
VERIFIER_CLIPS=200
[[ "$EXPERIMENT" != fine_tune ]] || VERIFIER_CLIPS=24
make_once verified verifier "$LATEST" --clips "${RETRACKER_VERIFIER_CLIPS:-$VERIFIER_CLIPS}" \
    ${TEXTURES[@]+"${TEXTURES[@]}"}
make_once candidate calibrate "$LATEST" --clips "$HELD_OUT_CLIPS" --half --write
CANDIDATE="$LATEST"

# 5. Measure both on synthetic_val, which decides nothing; then choose on clips that no step has seen.
evaluate "$CANDIDATE" "$RUN/eval_new"
CHOOSE=(choose "$CANDIDATE" "$START" --clips $((2 * HELD_OUT_CLIPS)))
if [[ "$START" != none ]]; then
    evaluate "$START" "$RUN/eval_old"
    echo "== choose"
fi
if [[ "$EXPERIMENT" == fine_tune ]]; then
    weights "${CHOOSE[@]}" --half --write "$OUT/tiny.safetensors"
else # the start is another network, and cannot be released as this one
    [[ "$START" == none ]] || weights "${CHOOSE[@]}"
    cp "$CANDIDATE" "$OUT/tiny.safetensors"
    echo "$OUT/tiny.safetensors is the candidate, as only that has the packaged network"
fi
echo "weights to release: $OUT/tiny.safetensors; candidate: $CANDIDATE; tables: $RUN/eval_*/table.md"
rm "$OUT/unfinished"
