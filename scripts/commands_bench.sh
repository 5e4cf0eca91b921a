#!/usr/bin/env bash
# Measures the processor time of every command beside Valkey in the same run, with small and with large data, on one node and on three.
# Lists the worst ratios first. The examples are in bench/commands.txt. Takes about five minutes.
#
# Usage: scripts/commands_bench.sh [--only PATTERN] [--valkey PROGRAM] [--out FILE]
#
#   --only PATTERN    only the examples that this regular expression finds: --only '^(SCAN|KEYS)'
#   --valkey PROGRAM  the valkey-server to compare with (default: conda-forge's, with jemalloc; without micromamba, PyPI's)
#   --out FILE        the Markdown file (default: target/bench/commands.md)
#   --help            this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

ONLY='' VALKEY='' OUT=$ROOT/target/bench/commands.md

read_options --only=ONLY --valkey=VALKEY --out=OUT -- "$@"
OUT=$(results_file "$OUT")
prepare_to_measure
require_valkey
run_interruptible python3 "$ROOT/bench/drivers/commands_bench.py" --directory "$TEMP" --valkey "$VALKEY" --only "$ONLY" --out "$OUT"
