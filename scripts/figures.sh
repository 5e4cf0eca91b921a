#!/usr/bin/env bash
# Measures the figures of docs/performance.md and README.md beside Valkey, with one build on this machine, which should be idle. Runs
# scripts/applications_bench.sh and scripts/failover_bench.sh, which write bench/applications.md and bench/failover.md, and copies the
# main figures into the two pages. Takes about half an hour after the builds.
#
# Usage: scripts/figures.sh [--readme] [--runs COUNT] [--seconds TIME] [--valkey PROGRAM]
#
#   --readme          measure nothing, and only copy the figures of the last run into the two pages
#   --runs COUNT      of how many runs each rate is the median (default: 3)
#   --seconds TIME    how long a run takes, such as 0.5 (default: 2)
#   --valkey PROGRAM  the valkey-server to compare with (default: conda-forge's, with jemalloc; without micromamba, PyPI's)
#   --help            this text
#
# Environment: RINGKV_BIN and RINGKV_GENERATORS, as for scripts/applications_bench.sh.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

ONLY_README='' RUNS='' RUN_SECONDS=2 VALKEY=''

measure() {
    require_valkey
    prepare_to_measure
    run_interruptible "$ROOT/scripts/applications_bench.sh" --valkey "$VALKEY" ${RUNS:+--runs "$RUNS"} --seconds "$RUN_SECONDS"
    run_interruptible "$ROOT/scripts/failover_bench.sh" --valkey "$VALKEY" --quick
}

read_options --readme:ONLY_README --runs=RUNS --seconds=RUN_SECONDS --valkey=VALKEY -- "$@"
if [[ -n $RUNS ]]; then require_number --runs "$RUNS" 1 100; fi
[[ $RUN_SECONDS =~ ^[0-9]{1,3}(\.[0-9]+)?$ && $RUN_SECONDS == *[1-9]* ]] \
    || usage_error "--seconds must be a number above 0 and below 1000, not '$RUN_SECONDS'"
if [[ -z $ONLY_README ]]; then measure; fi
python3 "$ROOT/bench/drivers/main_figures.py" "$ROOT"
