#!/usr/bin/env bash
# Changes clusters under load. Without options: three rounds of tests/under_load/life.rs (3 -> 5 -> 3 nodes, a replacement after kill -9, W from
# 2 to 3 and back), of which the gate runs one, and then all of the following. Fails if a request fails or a figure misses its goal.
#
# Usage: scripts/life.sh [--join] [--many] [--queues] [--simulated]
#
#   --join       measures how a fourth node joins three with a million keys, under load (a minute)
#   --many       forms a cluster of 30 nodes, lets one join and one leave, and measures them idle (half a minute)
#   --queues     job queues with a backlog of 50 MB each, from three nodes to five and back (a minute)
#   --simulated  keys moved and the largest share from 3 to 100 nodes, and a simulated cluster of 100 (some minutes)
#   --help       this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# Time limit of each part, in case it hangs.
SECONDS_MAX=3000
JOIN=0 MANY=0 QUEUES=0 SIMULATED=0
PARTS=()

read_options --join:JOIN --many:MANY --queues:QUEUES --simulated:SIMULATED -- "$@"
if (($# == 0)); then
    JOIN=1 MANY=1 QUEUES=1 SIMULATED=1
    env -C "$ROOT" RINGKV_LIFE_ROUNDS=3 timeout --foreground "$SECONDS_MAX" cargo test --quiet --locked --test under_load life::
fi
if ((SIMULATED)); then
    env -C "$ROOT" timeout --foreground "$SECONDS_MAX" cargo test --quiet --locked --lib --test simulation a_hundred_nodes -- --ignored
fi
if ((QUEUES)); then "$ROOT/scripts/job_queue_growth.sh" --backlog 50; fi
if ((JOIN)); then PARTS+=(join); fi
if ((MANY)); then PARTS+=(many); fi
if ((${#PARTS[@]})); then
    prepare_to_measure
    run_interruptible timeout "$SECONDS_MAX" python3 "$ROOT/bench/drivers/life.py" "$TEMP" "${PARTS[@]}"
fi
