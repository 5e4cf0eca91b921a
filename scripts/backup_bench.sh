#!/usr/bin/env bash
# Measures what a continuous backup costs three nodes under BullMQ: its bytes beside those of Valkey's log, and the processor time of the
# nodes beside that without a backup. It takes about five minutes.
#
# Usage: scripts/backup_bench.sh [--valkey PROGRAM]
#
#   --valkey PROGRAM  the valkey-server to compare with (default: that of conda-forge)
#   --help            this text
#
# BullMQ is installed into target/bullmq. Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

VALKEY=''
# Time limit, in case it hangs.
SECONDS_MAX=900

# start_cluster BASE_PORT
start_cluster() {
    BASE_PORT=$1
    node_tables "$1" 3 >"$TEMP/cluster.toml"
    run_interruptible timeout 120 "$ROOT/scripts/start_cluster.sh" --config "$TEMP/cluster.toml" --dir "$TEMP/state" >/dev/null
}

main() {
    read_options --valkey=VALKEY -- "$@"
    clean_up_at_exit
    require_node_packages "$ROOT/scripts/bullmq"
    require_valkey
    find_or_build_binary
    export RINGKV_BIN=$BIN
    TEMP=$(mktemp -d)
    start_on_free_ports 4 start_cluster
    "$VALKEY" --bind 127.0.0.1 --port $((BASE_PORT + 3)) --dir "$TEMP" --appendonly yes </dev/null &>"$TEMP/valkey.log" &
    run_interruptible timeout "$SECONDS_MAX" node "$ROOT/target/bullmq/backup_cost.mjs" "$BIN" "$BASE_PORT" "$TEMP"
}

main "$@"
