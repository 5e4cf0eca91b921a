#!/usr/bin/env bash
# Runs the fault tests (tests/under_load/faults/mod.rs) for longer than usual: kills, suspends and disconnects nodes of real clusters under load,
# one kind of fault after the other.
#
# Usage: scripts/soak.sh [SECONDS]
#
# Takes ten minutes by default. Prints the longest stall and p99 before, during and after the faults. Exits with 1 if a write was
# lost, a deleted key came back, or a request failed that must not fail.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

if [[ ${1:-} == -* ]]; then read_options -- "$@"; fi
SECONDS_OF_FAULTS=${1:-600}
require_number seconds "$SECONDS_OF_FAULTS" 1 86400
require_to_build
cd "$ROOT"
# The time limit allows twice the time of the faults, and 30 minutes more, for the build and for reading the keys back.
RINGKV_FAULT_SECONDS=$SECONDS_OF_FAULTS timeout $((2 * SECONDS_OF_FAULTS + 1800)) \
    cargo test --locked --test under_load faults:: -- --nocapture --test-threads 1 </dev/null
