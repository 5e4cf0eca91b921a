#!/usr/bin/env bash
# Searches the schedules of very small histories on all cores; see docs/internals/simulation.md.
#
# Usage: scripts/schedules.sh [--seeds COUNT] [--first SEED] [--mutations] [--help]
#
#   --seeds COUNT  how many seeds to run, each of which has 200 trials (default: 4000, or 20 for each mutation)
#   --first SEED   the first seed (default: 0)
#   --mutations    break each rule of crates/base/src/mutation.rs in turn, and show which ones the search catches. RINGKV_MUTATION=Name picks one.
#
# If a seed fails, prints the steps of its trial and the command that replays it, and exits with an error.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

SEEDS='' FIRST=0 MUTATIONS=''
read_options --seeds=SEEDS --first=FIRST --mutations:MUTATIONS -- "$@"
if [[ -n $MUTATIONS ]]; then
    SEEDS=${SEEDS:-20}
    arguments=(--ignored schedules_catch_mutations)
else
    SEEDS=${SEEDS:-4000}
    arguments=(small_histories)
fi
for number in "$SEEDS" "$FIRST"; do
    [[ $number =~ ^[0-9]+$ ]] || usage_error "'$number' is not a whole number"
done

cd "$ROOT"
export RINGKV_SIM_FIRST=$FIRST RINGKV_SCHEDULE_SEEDS=$SEEDS RUST_BACKTRACE=0
cargo test --quiet --locked --test simulation -- "${arguments[@]}"
