#!/usr/bin/env bash
# Three real nodes hold one long list that Celery works on. They go through a continuous backup, a join, a leave, a restore and a kill.
# Fails if the resident memory of a node ever exceeds maxmemory and its margin, if a tool takes 100 MiB, or if a job is lost.
# It is not part of the gate.
#
# Usage: scripts/long_queue.sh [--list-mb N] [--maxmemory-mib N] [--help]
#
#   --list-mb N        the size of the list (default: 150)
#   --maxmemory-mib N  the maxmemory of each node (default: 256)
#
# Celery is installed into target/job_queues. Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

LIST_MB=150 MAXMEMORY_MIB=256
NODES=4
SECONDS_MAX=3000

read_options --list-mb=LIST_MB --maxmemory-mib=MAXMEMORY_MIB -- "$@"
require_number --list-mb "$LIST_MB" 1 500
require_number --maxmemory-mib "$MAXMEMORY_MIB" 32 100000
clean_up_at_exit
require_python_packages job_queues scripts/job_queues/requirements.txt
find_or_build_binary
TEMP=$(mktemp -d)
run_interruptible timeout "$SECONDS_MAX" "$PYTHON" "$ROOT/scripts/long_queue.py" --binary "$BIN" --dir "$TEMP" \
    --port "$(free_base_port "$NODES")" --list-mb "$LIST_MB" --maxmemory-mib "$MAXMEMORY_MIB"
