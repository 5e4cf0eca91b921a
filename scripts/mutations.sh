#!/usr/bin/env bash
# Mutation test of the simulation: breaks the rules of crates/base/src/mutation.rs one at a time, and shows which seed of the simulation detects
# each mutation, and by which check.
#
# Usage: scripts/mutations.sh [SEEDS]
#
# Tries up to SEEDS seeds for each mutation (default: 3000). Exits with 1 if no seed detects a mutation, or if a seed that detects one
# also fails without it. RINGKV_MUTATION=Name tests that mutation alone. To see what happened in its seed:
#   RINGKV_MUTATION=Name RINGKV_SIM_SEED=n cargo test --test simulation promises
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

if [[ ${1:-} == -* ]]; then read_options -- "$@"; fi

seeds=${1:-3000}
[[ $seeds =~ ^[0-9]+$ ]] || usage_error "'$seeds' is not a number of seeds"
# Time limit, far above what the tests take, in case they hang.
SECONDS_MAX=3600

cd "$ROOT"
cargo test --quiet --test simulation --no-run
export RINGKV_SIM_SEEDS=$seeds RUST_BACKTRACE=0
timeout "$SECONDS_MAX" cargo test --quiet --test simulation -- --ignored every_mutation schedules_find
