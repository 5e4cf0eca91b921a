#!/usr/bin/env bash
# Measures for how long a client cannot write when its node is killed or hangs: with redis-py, ioredis and node-redis and their default
# options, in Sentinel mode, behind the HAProxy of deploy/, and in cluster mode. The cluster has three nodes, the default timeout and
# R = 2. Prints a line for each case; docs/failover.md explains the gaps. Takes about four minutes.
#
# Usage: scripts/clients_failover.sh [--help] [--way sentinel|haproxy|cluster] [--fault kill|hang]
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# After this time a client counts as stuck.
STUCK_SECONDS=20
WAY='' FAULT=''

# start_cluster BASE_PORT: the Sentinel ports follow the data ports.
start_cluster() {
    local index
    for index in 0 1 2; do
        printf '[[nodes]]\nid = "node-%d"\naddr = "127.0.0.1:%d"\nsentinel_port = %d\n' $((index + 1)) $(($1 + index)) $(($1 + 3 + index))
    done >"$TEMP/cluster.toml"
    run_interruptible timeout 120 "$ROOT/scripts/start_cluster.sh" --config "$TEMP/cluster.toml" --dir "$TEMP/state" --threads 1
}

main() {
    local way fault library
    read_options --way=WAY --fault=FAULT -- "$@"
    prepare_to_measure
    require_tool haproxy haproxy
    require_redis_py
    require_node_clients
    start_on_free_ports 6 start_cluster
    say "$(nproc) processors, load $(cut -d ' ' -f 1 /proc/loadavg)"
    for way in ${WAY:-sentinel haproxy cluster}; do
        for fault in ${FAULT:-kill hang}; do
            for library in redis-py ioredis node-redis; do
                run_interruptible "$PYTHON" "$ROOT/scripts/clients/failover.py" --dir "$TEMP/state" --seconds "$STUCK_SECONDS" \
                    "$way" "$fault" "$library"
            done
        done
    done
    say "load $(cut -d ' ' -f 1 /proc/loadavg)"
}

main "$@"
