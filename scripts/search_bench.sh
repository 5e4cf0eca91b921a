#!/usr/bin/env bash
# Measures the processor time, the memory and the recall of Search, beside the vector sets of Redis 8, hnswlib and faiss in the same
# run. Prints the tables, and writes them as Markdown. Takes about twenty minutes, most of them for the graphs of the others.
# Without embeddings it measures only costs and scale, on generated data, and leaves the rest of the page as it is.
#
# Usage: scripts/search_bench.sh [--vectors FILE --source TEXT --redis PROGRAM] [--out FILE]
#
#   --vectors FILE   100,200 embeddings of 384 dimensions and the length 1, as little-endian floats of 32 bits
#   --source TEXT    what they are embeddings of, for the page
#   --redis PROGRAM  a redis-server of version 8 or later
#   --out FILE       the Markdown file (default: bench/search.md)
#   --help           this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

VECTORS='' SOURCE='' REDIS='' OUT=$ROOT/bench/search.md

read_options --vectors=VECTORS --source=SOURCE --redis=REDIS --out=OUT -- "$@"
if [[ -n $VECTORS$SOURCE$REDIS ]]; then
    [[ -f $VECTORS ]] || usage_error "--vectors needs a file of embeddings"
    [[ -n $SOURCE ]] || usage_error "--source needs a text"
    REDIS=$(command -v "$REDIS") || usage_error "--redis needs a redis-server of version 8 or later"
    REDIS=$(realpath --no-symlinks "$REDIS")
    VECTORS=$(realpath "$VECTORS")
fi
OUT=$(results_file "$OUT")
require_python_packages search-bench bench/drivers/requirements-search.txt
prepare_to_measure
export OMP_NUM_THREADS=1 OPENBLAS_NUM_THREADS=1
if [[ -n $VECTORS ]]; then
    # Each driver numbers the directories of its servers from 1 on.
    mkdir "$TEMP/embeddings"
    run_interruptible "$PYTHON" "$ROOT/bench/drivers/search_bench.py" --directory "$TEMP/embeddings" \
        --vectors "$VECTORS" --source "$SOURCE" --redis "$REDIS" --out "$OUT"
fi
run_interruptible "$PYTHON" "$ROOT/bench/drivers/search_scale.py" --directory "$TEMP" --out "$OUT"
