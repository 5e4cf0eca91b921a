#!/usr/bin/env bash
# Measures the processor time and the memory of JSON documents on one node, as a ratio to Valkey with valkey-json in the same run.
# Prints the table, and writes it as Markdown. Takes about two minutes.
#
# Usage: scripts/json_bench.sh --module FILE [--seconds TIME] [--valkey PROGRAM] [--out FILE]
#
#   --module FILE     libjson.so, built from https://github.com/valkey-io/valkey-json
#   --seconds TIME    how long each of the three runs of a row takes (default: 2)
#   --valkey PROGRAM  the valkey-server to compare with (default: conda-forge's, with jemalloc; without micromamba, PyPI's)
#   --out FILE        the Markdown file (default: bench/json.md)
#   --help            this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

MODULE='' RUN_SECONDS=2 VALKEY='' OUT=$ROOT/bench/json.md

read_options --module=MODULE --seconds=RUN_SECONDS --valkey=VALKEY --out=OUT -- "$@"
[[ -f $MODULE ]] || usage_error "--module needs the file libjson.so of valkey-json"
require_number --seconds "$RUN_SECONDS" 1 600
MODULE=$(realpath "$MODULE")
OUT=$(results_file "$OUT")
require_valkey
prepare_to_measure
run_interruptible python3 "$ROOT/bench/drivers/json_bench.py" --directory "$TEMP" --valkey "$VALKEY" --module "$MODULE" \
    --seconds "$RUN_SECONDS" --out "$OUT"
