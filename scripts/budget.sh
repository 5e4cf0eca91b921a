#!/usr/bin/env bash
# Counts the instructions that a node executes per operation, with callgrind, and compares them with the budgets in bench/budget.txt.
# Fails if a measure is more than 3 % above its budget, and reports it if one is more than 3 % below. Takes about a minute.
# The top of bench/drivers/budget.py describes what exactly is counted.
#
# Usage: scripts/budget.sh [--update] [--profile MEASURE] [--rows COUNT] [--keep DIR]
#
#   --update           write the measured figures into bench/budget.txt as budgets; edit the reasons there by hand
#   --profile MEASURE  take only this measure and print the functions with the most instructions; a missed budget is no error
#   --rows COUNT       how many functions to print (default: 40)
#   --keep DIR         copy callgrind's files to DIR, for callgrind_annotate or kcachegrind
#   --help             this text
#
# Measures: decode-set, decode-get, limited-get; and local-X and coordinator-X, where X is
# set, get, incr, hset, exec, script, series or group; and lone-incr, lone-setbit and lone-forwarded.
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

UPDATE='' PROFILE='' ROWS=40 KEEP=''

parse_arguments() {
    read_options --update:UPDATE --profile=PROFILE --rows=ROWS --keep=KEEP -- "$@"
    require_number --rows "$ROWS" 1 100000
}

main() {
    parse_arguments "$@"
    clean_up_at_exit
    require_valgrind
    require_tool cc gcc
    require_tool python3 python3
    find_or_build_binary
    TEMP=$(mktemp -d)
    run_interruptible python3 "$ROOT/bench/drivers/budget.py" --binary "$BIN" --budget "$ROOT/bench/budget.txt" --directory "$TEMP" \
        --rows "$ROWS" ${UPDATE:+--update} ${PROFILE:+--profile "$PROFILE"} ${KEEP:+--keep "$KEEP"}
}

main "$@"
