#!/usr/bin/env bash
# Runs the real BullMQ on three nodes with default settings, while one node after the other is killed and restarted. Fails if a job is
# lost or ends twice. The top of scripts/bullmq/faults.mjs has the checks. Before that, workers in Sentinel mode and the README's example,
# examples/bullmq.mjs, have to outlive restarts of the node that they use (scripts/bullmq/restarts.mjs). A stage of the gate (scripts/test.sh).
#
# Usage: scripts/job_queue_faults.sh [--kills COUNT] [--restarts COUNT]
#
#   --kills COUNT     how often a node is killed (default: 3, which takes about a minute)
#   --restarts COUNT  how often the master is stopped and started (default: 6; 50 take some minutes)
#   --help            this text
#
# BullMQ is installed into target/bullmq. Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

KILLS=3
RESTARTS=6
# Time limit for each kill or restart, and again for the check, in case they hang.
STEP_SECONDS_MAX=300

# start_cluster BASE_PORT: the Sentinel ports follow the data ports.
start_cluster() {
    local index
    SENTINELS=()
    for index in 0 1 2; do
        printf '[[nodes]]\nid = "node-%d"\naddr = "127.0.0.1:%d"\nsentinel_port = %d\n' $((index + 1)) $(($1 + index)) $(($1 + 3 + index))
        SENTINELS+=("127.0.0.1:$(($1 + 3 + index))")
    done >"$TEMP/cluster.toml"
    run_interruptible timeout 120 "$ROOT/scripts/start_cluster.sh" --config "$TEMP/cluster.toml" --dir "$TEMP/state"
}

# print_logs STATUS: prints the end of each node's log if the test failed. clean_up calls it.
print_logs() {
    if (($1)) && [[ -f $TEMP/state/nodes ]]; then tail -n 20 "$TEMP"/state/*.log; fi
}

main() {
    read_options --kills=KILLS --restarts=RESTARTS -- "$@"
    require_number --kills "$KILLS" 1 1000
    require_number --restarts "$RESTARTS" 1 1000
    clean_up_at_exit
    require_node_packages "$ROOT/scripts/bullmq"
    find_or_build_binary
    export RINGKV_BIN=$BIN
    TEMP=$(mktemp -d)
    start_on_free_ports 6 start_cluster
    cp "$ROOT/examples/bullmq.mjs" "$ROOT/target/bullmq/example.mjs"
    run_interruptible timeout $(((RESTARTS + 1) * STEP_SECONDS_MAX)) node "$ROOT/target/bullmq/restarts.mjs" \
        "$ROOT/scripts/start_cluster.sh" "$TEMP/state" "$RESTARTS" "$ROOT/target/bullmq/example.mjs" "${SENTINELS[@]}"
    run_interruptible timeout $(((KILLS + 1) * STEP_SECONDS_MAX)) node "$ROOT/target/bullmq/faults.mjs" \
        "$ROOT/scripts/start_cluster.sh" "$TEMP/state" kill "$KILLS"
}

main "$@"
