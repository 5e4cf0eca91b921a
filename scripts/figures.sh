#!/usr/bin/env bash
# Measures all figures of the README with one build on this machine, which should be idle. Runs scripts/applications_bench.sh and
# scripts/failover_bench.sh beside Valkey, which write bench/applications.md and bench/failover.md, and copies a few of their figures
# into README.md. Takes about half an hour after the builds.
#
# Usage: scripts/figures.sh [--runs COUNT] [--seconds TIME] [--valkey PROGRAM]
#
#   --runs COUNT      of how many runs each rate is the median (default: 3)
#   --seconds TIME    how long a run takes, such as 0.5 (default: 2)
#   --valkey PROGRAM  the valkey-server to compare with (default: conda-forge's, with jemalloc; without micromamba, PyPI's)
#   --help            this text
#
# Environment: RINGKV_BIN and RINGKV_GENERATORS, as for scripts/applications_bench.sh.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

RUNS='' RUN_SECONDS='' VALKEY=''

read_options --runs=RUNS --seconds=RUN_SECONDS --valkey=VALKEY -- "$@"
require_valkey
prepare_to_measure
run_interruptible "$ROOT/scripts/applications_bench.sh" --valkey "$VALKEY" ${RUNS:+--runs "$RUNS"} ${RUN_SECONDS:+--seconds "$RUN_SECONDS"}
run_interruptible "$ROOT/scripts/failover_bench.sh" --valkey "$VALKEY" --quick
python3 "$ROOT/bench/drivers/readme_figures.py" "$ROOT/README.md" "$ROOT/bench"
