#!/usr/bin/env bash
# Tests the dashboard of a cluster of three nodes in headless Chromium: what it shows, that it follows changes and failures, that
# stored markup stays text, that it fits a phone, that each value fits its cell, and that it loads nothing from elsewhere. Then it plants
# a contended key, a slow script, a slow disk, a slow link, a subscriber that does not read and failing requests. `ringkv top` and the
# page have to name each.
#
# Usage: scripts/dashboard.sh [--help]
#
# Environment: RINGKV_BIN names the binary to test (default: the release build). CHROMIUM names the browser (default: chromium).
# SCREENSHOTS names a directory for pictures of the page (default: none are taken).
#
# Missing tools (chromium, node, npm) are installed or, where that is not possible, named. Libraries are installed into target/.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# start_cluster BASE_PORT
start_cluster() {
    PORT=$1
    printf '[server]\nhttp = "127.0.0.1:0"\n%s\n' "$(node_tables "$1" 3)" >"$TEMP/cluster.toml"
    run_interruptible timeout 120 "$ROOT/scripts/start_cluster.sh" --config "$TEMP/cluster.toml" --dir "$TEMP/state"
}

main() {
    local browser
    read_options -- "$@"
    clean_up_at_exit
    [[ -n ${CHROMIUM:-} ]] || require_tool chromium chromium
    browser=$(command -v "${CHROMIUM:-chromium}") || die "CHROMIUM is '$CHROMIUM', which is no program"
    require_node_clients
    find_or_build_binary
    export RINGKV_BIN=$BIN
    TEMP=$(mktemp -d)
    start_on_free_ports 3 start_cluster
    run_interruptible timeout 300 node "$ROOT/target/clients/dashboard.mjs" "$browser" "$PORT" \
        "$(pid_of node-1 "$TEMP/state")" "$(pid_of node-3 "$TEMP/state")"
    require_tool gcc gcc
    gcc -Wall -Werror -shared -fPIC -o "$TEMP/slow_sync.so" "$ROOT/scripts/clients/slow_sync.c"
    run_interruptible timeout 600 node "$ROOT/target/clients/troubles.mjs" "$browser" "$TEMP" "$(free_base_port 3)" "$TEMP/slow_sync.so"
    say "dashboard: all checks passed"
}

main "$@"
