#!/usr/bin/env bash
# Runs real Celery, RQ and BullMQ workers side by side at one node of a cluster with default settings, while the other nodes are killed
# and hung, one at a time. Fails on any error or warning of a library, and if a job is lost, fails or runs twice.
#
# Usage: scripts/job_queue_soak.sh [--faults COUNT | --outage] [--nodes COUNT]
#
#   --faults COUNT  how often a node is killed or hung (default: 100, which takes about seven minutes)
#   --outage        instead, all other nodes fail at once for ten seconds, the node has `quorum_errors = "close"`, and Sidekiq takes part.
#                   Fails unless all workers and producers go on by themselves. Prints what has become of the jobs of that time.
#   --nodes COUNT   the size of the cluster (default: 3)
#   --help          this text
#
# Celery and RQ are installed into target/job_queues, BullMQ into target/bullmq, and Sidekiq from its Debian package.
# Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

FAULTS='' OUTAGE='' NODES=3

# start_cluster BASE_PORT
start_cluster() {
    run_interruptible timeout 120 "$ROOT/scripts/start_cluster.sh" --nodes "$NODES" --base-port "$1" --dir "$TEMP/state"
}

# print_logs STATUS: prints the end of each node's log if the test failed. clean_up calls it.
print_logs() {
    if (($1)) && [[ -f $TEMP/state/nodes ]]; then tail -n 10 "$TEMP"/state/*.log; fi
}

main() {
    read_options --faults=FAULTS --outage:OUTAGE --nodes=NODES -- "$@"
    [[ -z $FAULTS || -z $OUTAGE ]] || usage_error "give --faults or --outage, but not both"
    require_number --faults "${FAULTS:=100}" 1 1000
    require_number --nodes "$NODES" 3 9
    clean_up_at_exit
    require_python_packages job_queues scripts/job_queues/requirements.txt
    require_node_packages "$ROOT/scripts/bullmq"
    if [[ -n $OUTAGE ]]; then require_tool sidekiq ruby-sidekiq; fi
    find_or_build_binary
    export RINGKV_BIN=$BIN
    TEMP=$(mktemp -d)
    start_on_free_ports "$NODES" start_cluster
    run_interruptible env PYTHONPATH="$ROOT/scripts:$ROOT/bench/drivers" "$PYTHON" -m job_queues \
        --state "$TEMP/state" --faults "$FAULTS" ${OUTAGE:+--outage}
}

main "$@"
