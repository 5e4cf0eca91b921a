#!/usr/bin/env bash
# Measures plain commands and the loads of applications beside Valkey in the same run: BullMQ, Celery, and the patterns that libraries
# for caches, sessions, rate limits and queues send. They run on one, three and five nodes, and on three with R = 2 or 1 ms apart.
# Three nodes are also compared with Valkey with two replicas and WAIT 1, with and without `appendfsync always`. Also measures memory
# per key, and counts the round trips between nodes that each kind of request waits for. Takes about half an hour.
#
# Usage: scripts/applications_bench.sh [--runs COUNT] [--seconds TIME] [--only PATTERN] [--valkey PROGRAM] [--out FILE]
#
#   --runs COUNT      of how many runs each rate is the median (default: 3)
#   --seconds TIME    how long a run takes, such as 0.5 (default: 2)
#   --only PATTERN    only the rows that this regular expression finds; a row's name is its kind (plain, BullMQ, Celery, pattern,
#                     memory or round trips), a colon, a space and its title: --only '^BullMQ|enqueue'
#   --valkey PROGRAM  the valkey-server to compare with (default: conda-forge's, with jemalloc; without micromamba, PyPI's)
#   --out FILE        the Markdown file (default: bench/applications.md if everything is measured)
#   --help            this text
#
# BullMQ is installed into target/bullmq, Celery into target/celery.
# Environment: RINGKV_BIN names the binary to measure (default: the release build). RINGKV_GENERATORS names a directory with
# the programs of bench/generators (default: they are built). The logs of `appendfsync always` are written below TMPDIR.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

RUNS=3 RUN_SECONDS=2 ONLY='' VALKEY='' OUT='' CELERY=''

# Sets CELERY to a Python that has Celery. If that cannot be installed, prints a warning and leaves CELERY empty.
find_celery() {
    local venv=$ROOT/target/celery requirements=$ROOT/bench/drivers/requirements-celery.txt
    if ! cmp -s "$requirements" "$venv/installed.txt"; then
        say "installing Celery from PyPI into target/celery"
        require_python_venv
        if ! python3 -m venv --clear "$venv" </dev/null \
            || ! timeout 300 "$venv/bin/python" -m pip install --quiet --disable-pip-version-check -r "$requirements" </dev/null; then
            warn "Celery is not measured: it could not be installed, see above"
            return
        fi
        cp "$requirements" "$venv/installed.txt"
    fi
    CELERY=$venv/bin/python
}

read_options --runs=RUNS --seconds=RUN_SECONDS --only=ONLY --valkey=VALKEY --out=OUT -- "$@"
require_number --runs "$RUNS" 1 100
[[ $RUN_SECONDS =~ ^[0-9]{1,3}(\.[0-9]+)?$ && $RUN_SECONDS == *[1-9]* ]] \
    || usage_error "--seconds must be a number above 0 and below 1000, not '$RUN_SECONDS'"
if [[ -n $OUT || -z $ONLY ]]; then OUT=$(results_file "${OUT:-$ROOT/bench/applications.md}"); fi
require_valkey
prepare_to_measure
require_node_packages "$ROOT/scripts/bullmq"
cp "$ROOT/bench/drivers/measure/jobs.mjs" "$ROOT/target/bullmq"
find_celery
build_example load
LOAD=$EXAMPLE
build_example delay_proxy
run_interruptible python3 "$ROOT/bench/drivers/applications_bench.py" --directory "$TEMP" --valkey "$VALKEY" --proxy "$EXAMPLE" \
    --load "$LOAD" --bullmq "$ROOT/target/bullmq" --runs "$RUNS" --seconds "$RUN_SECONDS" --only="$ONLY" \
    ${CELERY:+--celery "$CELERY"} ${OUT:+--out "$OUT"}
