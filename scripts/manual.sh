#!/usr/bin/env bash
# Runs the redis-cli examples of README.md and docs/*.md against the quick start's cluster, on free ports, and compares their replies
# with those that the pages show. Names each example that it does not run, with the reason. The top of scripts/manual.py has the rules
# for writing an example. A stage of the gate (scripts/test.sh).
#
# Usage: scripts/manual.sh [--help]
#
# Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

print_logs() {
    if (($1)); then tail -n 5 "$TEMP"/cluster/*.log >&2 || true; fi
}

read_options -- "$@"
clean_up_at_exit
require_tool redis-cli redis-tools
require_tool python3 python3
find_or_build_binary
export RINGKV_BIN=$BIN
unset REDISCLI_AUTH RINGKV_REQUIREPASS RINGKV_PASSWORD
TEMP=$(mktemp -d)
run_interruptible python3 "$ROOT/scripts/manual.py" "$TEMP"
