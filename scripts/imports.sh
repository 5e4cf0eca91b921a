#!/usr/bin/env bash
# Moves data of all types from other releases of Redis or Valkey to a node, by file, by SCAN and by replication, and back by file
# and by DUMP. Each time all values, expiries and consumer groups are compared. The gate does the like with the installed
# redis-server only.
#
# Usage: scripts/imports.sh [--servers PROGRAM,...]
#
#   --servers PROGRAM,...  the servers, such as /opt/valkey/bin/valkey-server (default: redis-server)
#   --help                 this text
#
# Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

SERVERS=redis-server

read_options --servers=SERVERS -- "$@"
require_redis_py
prepare_to_measure
run_interruptible env PYTHONPATH="$ROOT/bench/drivers" "$PYTHON" "$ROOT/scripts/imports.py" "$TEMP" "$SERVERS"
