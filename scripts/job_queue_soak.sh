#!/usr/bin/env bash
# Runs real Celery, RQ and BullMQ workers side by side at one node of a cluster with default settings, while the other nodes are killed
# and hung, one at a time. Fails on any error or warning of a library, and if a job is lost, fails or runs twice.
#
# Usage: scripts/job_queue_soak.sh [--faults COUNT | --outage | --growth | --sentinel] [--nodes COUNT]
#        scripts/job_queue_soak.sh --seed SEED [--faults COUNT] [--nodes COUNT]
#
#   --faults COUNT  how often a node is killed or hung (default: 100, which takes about seven minutes)
#   --outage        instead, all other nodes fail at once for ten seconds, the node has `quorum_errors = "close"`, and Sidekiq takes part.
#                   Fails unless all workers and producers go on by themselves. Prints what has become of the jobs of that time.
#   --growth        instead, the cluster gets the libraries' rules for hash tags, and grows to nine nodes. Fails also if a job then
#                   needs a distributed transaction.
#   --sentinel      instead, each library and Sidekiq use the Sentinel name of their rule, whose master is killed. Errors are allowed then.
#   --seed SEED     draw the settings, and COUNT steps of the operator, each with or without a fault: changes of settings and rules,
#                   backups, joins and leaves, snapshots. Most seeds have cold values, and more data than memory.
#   --nodes COUNT   the size of the cluster (default: 3, or 5 with an odd seed)
#   --help          this text
#
# Celery and RQ are installed into target/job_queues, BullMQ into target/bullmq, and Sidekiq from its Debian package.
# Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

FAULTS='' OUTAGE='' GROWTH='' SENTINEL='' SEED='' NODES=''

# start_cluster BASE_PORT: the Sentinel ports follow the data ports.
start_cluster() {
    node_tables "$1" "$NODES" | awk -v port=$(($1 + NODES)) '{ print } /^addr/ { print "sentinel_port = " port++ }' >"$TEMP/cluster.toml"
    run_interruptible timeout 120 "$ROOT/scripts/start_cluster.sh" --config "$TEMP/cluster.toml" --dir "$TEMP/state"
}

# print_logs STATUS: prints the end of each node's log if the test failed. clean_up calls it.
print_logs() {
    if (($1)) && [[ -f $TEMP/state/nodes ]]; then tail -n 10 "$TEMP"/state/*.log; fi
}

main() {
    read_options --faults=FAULTS --outage:OUTAGE --growth:GROWTH --sentinel:SENTINEL --seed=SEED --nodes=NODES -- "$@"
    local scenario=${FAULTS:+faults}
    if [[ -n $SEED ]]; then scenario=combinations; fi
    scenario+=${OUTAGE:+outage}${GROWTH:+growth}${SENTINEL:+sentinel}
    [[ ${scenario:=faults} =~ ^(faults|combinations|outage|growth|sentinel)$ ]] \
        || usage_error "--outage, --growth and --sentinel go neither with each other nor with --faults or --seed"
    if [[ -n $SEED ]]; then require_number --seed "$SEED" 1 999999999; fi
    NODES=${NODES:-$((${SEED:-0} % 2 ? 5 : 3))}
    require_number --faults "${FAULTS:=100}" 1 1000
    require_number --nodes "$NODES" 3 9
    clean_up_at_exit
    require_python_packages job_queues scripts/job_queues/requirements.txt
    require_node_packages "$ROOT/scripts/bullmq"
    if [[ -n $OUTAGE$SENTINEL ]]; then require_tool sidekiq ruby-sidekiq; fi
    find_or_build_binary
    export RINGKV_BIN=$BIN
    TEMP=$(mktemp -d)
    start_on_free_ports $((2 * NODES)) start_cluster
    run_interruptible env PYTHONPATH="$ROOT/scripts:$ROOT/bench/drivers" "$PYTHON" -m job_queues \
        --state "$TEMP/state" --faults "$FAULTS" --scenario "$scenario" --seed "${SEED:-0}"
}

main "$@"
