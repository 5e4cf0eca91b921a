#!/usr/bin/env bash
# Measures one node with cold values beside Valkey and Kvrocks in the same run, and prints the text of bench/cold-values.md.
# Takes about three minutes. Needs redis-benchmark, and 2 GB in TMPDIR, which should be on the disk of interest.
#
# Usage: scripts/cold_bench.sh [--valkey PROGRAM] [--kvrocks PROGRAM]
#
#   --valkey PROGRAM   the valkey-server (default: conda-forge's, with jemalloc; without micromamba, PyPI's)
#   --kvrocks PROGRAM  the Kvrocks server, of which conda-forge has a package (default: kvrocks)
#   --help             this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

VALKEY='' KVROCKS=kvrocks
read_options --valkey=VALKEY --kvrocks=KVROCKS -- "$@"
program=$(command -v "$KVROCKS") || usage_error "'$KVROCKS' is no program; name the Kvrocks server with --kvrocks"
KVROCKS=$(realpath "$program")
prepare_to_measure
require_valkey
run_interruptible env -C "$TEMP" python3 "$ROOT/bench/drivers/cold_bench.py" "$VALKEY" "$KVROCKS"
