#!/usr/bin/env bash
# Measures how the capacity of a cluster grows with its nodes, as a ratio to one Valkey in the same run. It is derived from the
# processor time of the busiest node, so one machine is enough. Prints the table, writes it as Markdown, and draws it as an SVG
# of the same name. Takes about eight minutes.
#
# Usage: scripts/capacity.sh [--nodes LIST] [--seconds TIME] [--valkey PROGRAM] [--out FILE]
#
#   --nodes LIST      the sizes of the clusters (default: 1,3,5,9)
#   --seconds TIME    how long each of the three runs of a cell takes (default: 2)
#   --valkey PROGRAM  the valkey-server to compare with (default: conda-forge's, with jemalloc; without micromamba, PyPI's)
#   --out FILE        the Markdown file (default: bench/capacity.md)
#   --help            this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

NODES=1,3,5,9 RUN_SECONDS=2 VALKEY='' OUT=$ROOT/bench/capacity.md

read_options --nodes=NODES --seconds=RUN_SECONDS --valkey=VALKEY --out=OUT -- "$@"
[[ $NODES =~ ^[1-9][0-9]?(,[1-9][0-9]?)+$ ]] || usage_error "--nodes needs at least two sizes, such as 3,5, not '$NODES'"
require_number --seconds "$RUN_SECONDS" 1 600
OUT=$(results_file "$OUT")
require_tool cc gcc
require_valkey
prepare_to_measure
require_node_packages "$ROOT/scripts/bullmq"
cp "$ROOT/bench/drivers/measure/queues.mjs" "$ROOT/target/bullmq"
run_interruptible python3 "$ROOT/bench/drivers/capacity.py" --directory "$TEMP" --valkey "$VALKEY" --bullmq "$ROOT/target/bullmq" \
    --nodes "$NODES" --seconds "$RUN_SECONDS" --out "$OUT"
