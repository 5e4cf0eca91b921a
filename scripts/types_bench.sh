#!/usr/bin/env bash
# Measures the data types beside redis-server in the same run: processor time per command on one node and with three copies, and
# memory per element. All servers have their default settings, no disk and no core of their own. Takes about four minutes.
#
# Usage: scripts/types_bench.sh [--runs COUNT] [--out FILE]
#
#   --runs COUNT  of how many runs each figure is the median (default: 3)
#   --out FILE    the Markdown file (default: bench/types.md)
#   --help        this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

RUNS=3 OUT=$ROOT/bench/types.md

read_options --runs=RUNS --out=OUT -- "$@"
require_number --runs "$RUNS" 1 100
OUT=$(results_file "$OUT")
prepare_to_measure
run_interruptible python3 "$ROOT/scripts/types_bench.py" "$TEMP" "$RUNS" "$OUT"
