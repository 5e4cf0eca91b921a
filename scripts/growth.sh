#!/usr/bin/env bash
# Measures how cost grows with the number of keys: processor time per operation and memory per key of
# one node with 10^4 to 10^7 keys, compared with one redis-server in the same run. Also prints the properties of hash rings
# of up to a thousand nodes (ringkv ring --simulate). All servers share one core; the load generator (bench/generators/load.rs) has another.
# Prints the tables and writes them as Markdown.
#
# Usage: scripts/growth.sh [--quick] [--pairs COUNT] [--out FILE]
#
#   --quick        fewer and shorter runs, and no 10^7 keys
#   --pairs COUNT  how many pairs of runs per figure
#   --out FILE     the Markdown file (default: target/bench/growth.md)
#   --help         this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

QUICK='' PAIRS='' OUT=$ROOT/target/bench/growth.md
COMMAND="scripts/growth.sh${*:+ $*}"

parse_arguments() {
    read_options --quick:QUICK --pairs=PAIRS --out=OUT -- "$@"
    if [[ -n $PAIRS ]]; then require_number --pairs "$PAIRS" 1 100; fi
    OUT=$(results_file "$OUT")
}

main() {
    parse_arguments "$@"
    prepare_to_measure
    build_example load
    choose_cores
    run_interruptible python3 "$ROOT/bench/drivers/growth.py" --ringkv "$BIN" --load "$EXAMPLE" --directory "$TEMP" \
        --server-core "$SERVER_CORE" --client-core "$CLIENT_CORE" --command "$COMMAND" \
        ${QUICK:+--quick} ${PAIRS:+--pairs "$PAIRS"} --out "$OUT"
}

main "$@"
