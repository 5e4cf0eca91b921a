#!/usr/bin/env bash
# Runs BullMQ and a queue of lists, each with a backlog, while a cluster grows from three nodes to five and back. Fails if a request
# fails, or a job is lost or runs twice (scripts/bullmq/growth.mjs). A stage of the gate; scripts/life.sh runs it with 50 MB.
#
# Usage: scripts/job_queue_growth.sh [--backlog MB]
#
#   --backlog MB  how much waits in each queue (default: 10, which takes about 20 seconds)
#   --help        this text
#
# BullMQ is installed into target/bullmq. Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

BACKLOG=10
# Time limit, in case it hangs.
SECONDS_MAX=900

# start_cluster BASE_PORT
start_cluster() {
    BASE_PORT=$1
    node_tables "$1" 3 >"$TEMP/cluster.toml"
    run_interruptible timeout 120 "$ROOT/scripts/start_cluster.sh" --config "$TEMP/cluster.toml" --dir "$TEMP/state"
}

# print_logs STATUS: prints the end of each node's log if the test failed. clean_up calls it.
print_logs() {
    if (($1)) && [[ -f $TEMP/state/nodes ]]; then tail -n 20 "$TEMP"/state/*.log; fi
}

main() {
    read_options --backlog=BACKLOG -- "$@"
    require_number --backlog "$BACKLOG" 1 400
    clean_up_at_exit
    require_node_packages "$ROOT/scripts/bullmq"
    find_or_build_binary
    export RINGKV_BIN=$BIN
    TEMP=$(mktemp -d)
    start_on_free_ports 5 start_cluster
    run_interruptible timeout "$SECONDS_MAX" node "$ROOT/target/bullmq/growth.mjs" "$BIN" "$BASE_PORT" "$BACKLOG"
}

main "$@"
