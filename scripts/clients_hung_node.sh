#!/usr/bin/env bash
# Runs the examples of docs/clients.md and docs/failover.md while each of three nodes hangs in turn, and prints their longest pauses.
# Fails if one pauses for more than 40 s. It takes about three minutes, and needs Linux for its loopback addresses.
#
# Usage: scripts/clients_hung_node.sh [--help] [--languages 'python js java go ruby']
#
# The libraries for Python and JavaScript are installed into target/. Those of the other languages have to be there: Jedis on the
# CLASSPATH, the gem sidekiq 7 or later, and go-redis in the module at GO_PROJECT (default: the present directory).
# Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

LANGUAGES='python js java go ruby'

# print_logs STATUS: prints the end of each log if the test failed. clean_up calls it.
print_logs() {
    if (($1)); then tail -n 5 "$TEMP"/*.log >&2 || true; fi
}

main() {
    local languages
    read_options --languages=LANGUAGES -- "$@"
    read -ra languages <<<"$LANGUAGES"
    prepare_to_measure
    require_python_packages job_queues scripts/job_queues/requirements.txt
    require_node_packages "$ROOT/scripts/bullmq"
    ln -s "$ROOT/target/bullmq/node_modules" "$TEMP"
    run_interruptible "$PYTHON" "$ROOT/scripts/clients/hung_node.py" --binary "$BIN" --state "$TEMP" \
        --go-project "${GO_PROJECT:-.}" "${languages[@]}"
}

main "$@"
