#!/usr/bin/env bash
# Runs every search of the simulation with many seeds on all cores, in an optimised build.
#
# Usage: scripts/sim.sh [SEEDS] [FIRST_SEED]
#
# Runs 5000 seeds of each by default, from seed 0 on, and shows its progress. The search of power cuts gets one seed for each 30,
# since one of its seeds starts many clusters. If a seed fails, prints the first such seed with its complete
# event log and the command that replays it, and exits with 1.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

if [[ ${1:-} == -* ]]; then read_options -- "$@"; fi

seeds=${1:-5000}
first=${2:-0}
for number in "$seeds" "$first"; do
    [[ $number =~ ^[0-9]+$ ]] || usage_error "'$number' is not a number of seeds"
done

cd "$ROOT"
# The release profile with debug assertions, and without LTO, so that it links quickly.
export CARGO_PROFILE_RELEASE_LTO=off CARGO_PROFILE_RELEASE_DEBUG_ASSERTIONS=true
cargo test --quiet --release --test simulation --no-run

say "sim.sh: seeds $first to $((first + seeds - 1))"
export RINGKV_SIM_FIRST=$first RINGKV_SIM_SEEDS=$seeds RINGKV_SEARCH_SEEDS=$seeds RINGKV_SCHEDULE_SEEDS=$seeds RUST_BACKTRACE=0
if ! cargo test --quiet --release --test simulation -- --test-threads 1 _hold_under_random_ overlapping_intents --skip power_cuts; then
    exit 1
fi
if ! RINGKV_SEARCH_SEEDS=$(((seeds + 29) / 30)) cargo test --quiet --release --test simulation _hold_under_random_power_cuts; then
    exit 1
fi
say "sim.sh: all $seeds seeds hold"
