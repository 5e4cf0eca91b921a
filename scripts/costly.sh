#!/usr/bin/env bash
# Sends the costly examples of tests/memory/examples.txt, and very long requests, to a nearly full cluster of real nodes. Fails if
# the resident memory of a node ever exceeds maxmemory and its margin, if a client beside them gets any error but OOM from its GETs and
# INCRs, or if `ringkv top` does not name the client that was refused. It is not part of the gate.
#
# Usage: scripts/costly.sh [--seconds N] [--nodes N] [--policy POLICY] [--examples WORD] [--help]
#
#   --seconds N      how long the examples are sent (default: 600)
#   --nodes N        the number of nodes, with three replicas (default: 3)
#   --policy POLICY  the maxmemory_policy (default: noeviction)
#   --examples WORD  only the examples with this word
#
# Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

DURATION=600 NODES=3 POLICY=noeviction EXAMPLES=''
MAXMEMORY_MIB=100
MARGIN_MIB=192
FIRST_PORT=''

# start BASE_PORT
start() {
    FIRST_PORT=$1
    printf '[cluster]\nreplication_factor = 3\nwrite_quorum = 2\nmaxmemory_policy = "%s"\n[server]\nmaxmemory = "%dmb"\n%s\n' \
        "$POLICY" "$MAXMEMORY_MIB" "$(node_tables "$1" "$NODES")" >"$TEMP/cluster.toml"
    run_interruptible env RINGKV_BIN="$BIN" "$ROOT/scripts/start_cluster.sh" --config "$TEMP/cluster.toml" --dir "$TEMP/cluster"
}

print_logs() {
    if (($1)); then tail -n 10 "$TEMP"/cluster/*.log >&2 || true; fi
}

read_options --seconds=DURATION --nodes=NODES --policy=POLICY --examples=EXAMPLES -- "$@"
require_number --seconds "$DURATION" 1 86400
require_number --nodes "$NODES" 3 9
clean_up_at_exit
require_tool python3 python3
find_or_build_binary
TEMP=$(mktemp -d)
start_on_free_ports "$NODES" start
run_interruptible python3 "$ROOT/scripts/costly.py" --binary "$BIN" --port "$FIRST_PORT" --nodes "$NODES" --seconds "$DURATION" \
    --cap $((MAXMEMORY_MIB + MARGIN_MIB)) --examples="$EXAMPLES"
