#!/usr/bin/env bash
# Measures the cost of the background work that keeps replicas equal (hints, anti-entropy, read repair):
#   * the processor time of an idle cluster of three nodes with a million keys
#   * throughput and processor time of SET, with and without that work
#   * how long a killed node takes after its restart to have its million keys again, while clients use the cluster
# Prints the table and writes it as Markdown.
#
# Usage: scripts/cost.sh [--quick] [--keys COUNT] [--pairs COUNT] [--out FILE]
#
#   --quick        100,000 keys, two pairs, and shorter runs
#   --keys COUNT   how many keys to write (default: 1000000)
#   --pairs COUNT  how many pairs of runs, one with and one without the background work (default: 5)
#   --out FILE     the Markdown file (default: target/bench/cost.md)
#   --help         this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# The settings that turn the background work off.
OFF_CLUSTER='read_repair_chance = 0'
OFF_SERVER=$'anti_entropy_interval_ms = 0\nhint_bytes_max = 0'

QUICK='' KEYS='' PAIRS='' OUT=$ROOT/target/bench/cost.md
COMMAND="scripts/cost.sh${*:+ $*}"

parse_arguments() {
    read_options --quick:QUICK --keys=KEYS --pairs=PAIRS --out=OUT -- "$@"
    KEYS=${KEYS:-$((${QUICK:-0} ? 100000 : 1000000))}
    PAIRS=${PAIRS:-$((${QUICK:-0} ? 2 : 5))}
    require_number --keys "$KEYS" 1000 100000000
    require_number --pairs "$PAIRS" 1 100
    OUT=$(results_file "$OUT")
}

# start NAME CLUSTER_LINES SERVER_LINES BASE_PORT: starts a cluster with these additional settings and its state in $TEMP/NAME.
start() {
    printf '[cluster]\nread_quorum = 1\n%s\n[server]\nworker_threads = 1\n%s\n%s\n' "$2" "$3" "$(node_tables "$4" 3)" >"$TEMP/$1.toml"
    run_interruptible "$ROOT/scripts/start_cluster.sh" --in-memory --config "$TEMP/$1.toml" --dir "$TEMP/$1"
}

main() {
    parse_arguments "$@"
    prepare_to_measure
    start_on_free_ports 3 start on '' ''
    start_on_free_ports 3 start off "$OFF_CLUSTER" "$OFF_SERVER"
    run_interruptible python3 "$ROOT/bench/drivers/cost.py" --on "$TEMP/on" --off "$TEMP/off" --keys "$KEYS" --pairs "$PAIRS" \
        ${QUICK:+--quick} --restart "$ROOT/scripts/start_cluster.sh" --out "$OUT" --command "$COMMAND"
}

main "$@"
