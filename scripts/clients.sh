#!/usr/bin/env bash
# Tests a cluster of three nodes with common client libraries: redis-py, ioredis, node-redis, and hiredis (in redis-cli). The Rust
# crate `redis` is tested in tests/nodes/clients/mod.rs. Each suite tests connections, connection pools, pipelines, binary and large values,
# counters that many connections increment, RESP3 if the library supports it, and the errors of unsupported commands. Then it kills
# the node that its clients are connected to and checks that they continue. The node is restarted before the next suite.
#
# Usage: scripts/clients.sh [--help] [SUITE...]
#
# Suites: redis-cli, redis-py, ioredis, node-redis; tls, in which each of them uses TLS; sentinel and haproxy, in which they find
# another node in Sentinel mode and through deploy/haproxy/haproxy.cfg; search, which tries JSON and Search with redis-py and
# node-redis, also in their versions 5 and 4 (default: all).
# Environment: RINGKV_BIN names the binary to test (default: the release build).
#
# Missing tools (python3 with venv, node, npm, redis-cli, openssl, haproxy) are installed or, where that is not possible, named. Libraries are installed
# into target/. On exit the script stops all servers that it started and removes its other files.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# Time limit of a suite, in case it hangs; each takes a few seconds.
SUITE_SECONDS_MAX=600
VICTIM=node-2
SUITES=(redis-cli redis-py ioredis node-redis search tls sentinel haproxy)

DIR='' PORTS=() OLD_PYTHON=''
FAILED=0

# ---- the cluster ----

# Makes an authority and a certificate, as docs/tls.md does.
make_certificates() {
    local new=(env -C "$TEMP" openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1)
    "${new[@]}" -subj /CN=ringkv-ca -keyout ca.key -out ca.crt -addext keyUsage=critical,keyCertSign &&
        "${new[@]}" -subj /CN=ringkv -keyout node.key -out node.crt -CA ca.crt -CAkey ca.key \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
}

# start_cluster BASE_PORT: starts a cluster with R + W > N, so that every node returns the last write, whichever node accepted it.
# The TLS ports follow the plain ones, and the Sentinel ports follow those.
start_cluster() {
    local index
    DIR=$TEMP/state
    mapfile -t PORTS < <(seq "$1" $(($1 + 2)))
    {
        printf '[cluster]\nreplication_factor = 3\nwrite_quorum = 2\nrequest_timeout_ms = 2000\n[server]\n'
        printf 'tls_%s_file = "%s"\n' cert "$TEMP/node.crt" key "$TEMP/node.key" ca_cert "$TEMP/ca.crt"
        for index in 0 1 2; do
            printf '[[nodes]]\nid = "node-%d"\naddr = "127.0.0.1:%d"\ntls_port = %d\n' $((index + 1)) $(($1 + index)) $(($1 + 3 + index))
            printf 'sentinel_port = %d\n' $(($1 + 6 + index))
        done
    } >"$TEMP/cluster.toml"
    run_interruptible timeout 120 "$ROOT/scripts/start_cluster.sh" --config "$TEMP/cluster.toml" --dir "$DIR"
}

# Restarts the killed node and waits until it has caught up.
restart_victim() {
    run_interruptible timeout 60 "$ROOT/scripts/start_cluster.sh" --restart "$VICTIM" --dir "$DIR" &>"$TEMP/restart.log" || {
        cat "$TEMP/restart.log"
        die "$VICTIM did not come back, see above"
    }
}

# Makes the victim the master, which is the node that cluster clients use.
make_victim_master() {
    local deadline=$((SECONDS + 30)) port has_changed=''
    for port in "${PORTS[@]}"; do
        until [[ $(cli "$port" CLUSTER NODES) =~ :${PORTS[1]}@[0-9]+\ (myself,)?master ]]; do
            ((SECONDS < deadline)) || die "$VICTIM does not become the master"
            has_changed=1
            if [[ $port == "${PORTS[0]}" ]]; then cli "$((port + 6))" SENTINEL FAILOVER mymaster >/dev/null; fi
            sleep 0.1
        done
    done
    # The former master closes its clients one request_timeout_ms after the change, which must not be those of the next suite.
    if [[ -n $has_changed ]]; then sleep 3; fi
}

# ---- hiredis, in redis-cli ----

# expect WHAT EXPECTED GOT
expect() {
    if [[ $3 == "$2" ]]; then
        CLI_PASSED=$((CLI_PASSED + 1))
    else
        CLI_FAILED=$((CLI_FAILED + 1))
        printf 'FAILED: %s\n  expected: %q\n  got:      %q\n' "$1" "$2" "$3"
    fi
}

check_cli_values() {
    local first=${PORTS[0]} last=${PORTS[2]} mode
    for mode in -2 -3 -c; do
        expect "SET with redis-cli $mode" OK "$(cli "$first" "$mode" SET "cli:{$mode}" "a value" EX 1000)"
        expect "GET with redis-cli $mode" "a value" "$(cli "$last" "$mode" GET "cli:{$mode}")"
        expect "nil with redis-cli $mode" "" "$(cli "$last" "$mode" GET cli:none)"
        expect "INCR with redis-cli $mode" 1 "$(cli "$first" "$mode" INCR "cli:counter:$mode")"
    done
    expect "a map in RESP3" $'appendonly\nyes' "$(cli "$first" -3 CONFIG GET appendonly | tr ' ' '\n')"
    head -c 10485760 /dev/urandom >"$TEMP/large"
    expect "SET of 10 MB" OK "$(timeout 20 redis-cli -p "$first" -x SET cli:large <"$TEMP/large" 2>&1)"
    expect "GET of 10 MB" "$(sha256sum <"$TEMP/large")" "$(timeout 20 redis-cli -p "$last" GET cli:large | head -c 10485760 | sha256sum)"
    expect "a transaction" $'OK\nQUEUED\nQUEUED\nOK\n2' \
        "$(printf '%s\n' MULTI "SET {cli:tx}a 1" "INCR {cli:tx}a" EXEC | timeout 20 redis-cli -p "$first")"
    expect "PUBLISH" 0 "$(cli "$first" PUBLISH cli:channel message)"
}

check_cli_pipe() {
    local number
    for ((number = 0; number < 10000; number++)); do printf 'SET cli:pipe:%d %d\r\n' "$number" "$number"; done >"$TEMP/pipe"
    expect "redis-cli --pipe" "errors: 0, replies: 10000" \
        "$(timeout 30 redis-cli -p "${PORTS[1]}" --pipe <"$TEMP/pipe" 2>&1 | tail -n 1)"
    expect "a piped key" 7777 "$(cli "${PORTS[2]}" GET cli:pipe:7777)"
    expect "redis-cli --scan" 10000 "$(cli "${PORTS[0]}" --scan --pattern 'cli:pipe:*' | sort -u | wc -l)"
}

# Fifty connections increment one counter, and no increment is lost.
check_cli_counting() {
    local number pids=()
    for ((number = 0; number < 50; number++)); do
        cli "${PORTS[number % 3]}" -r 20 INCR cli:counter >/dev/null &
        pids+=($!)
    done
    wait "${pids[@]}"
    expect "1000 INCRs from 50 connections" 1000 "$(cli "${PORTS[0]}" GET cli:counter)"
}

check_cli_node_failure() {
    expect "SET before the death" OK "$(cli "${PORTS[1]}" SET cli:death before)"
    signal KILL "$(pid_of "$VICTIM" "$DIR")"
    expect "another node afterwards" before "$(cli "${PORTS[0]}" GET cli:death)"
    expect "a write there" OK "$(cli "${PORTS[2]}" -c SET cli:death after)"
    expect "what was written" after "$(cli "${PORTS[0]}" -c GET cli:death)"
}

run_redis_cli_suite() {
    CLI_PASSED=0 CLI_FAILED=0
    check_cli_values
    check_cli_pipe
    check_cli_counting
    check_cli_node_failure
    say "$(redis-cli --version): $CLI_PASSED passed, $CLI_FAILED failed"
    ((CLI_FAILED == 0))
}

# ---- the other suites ----

run_tls_suite() {
    local port=$((PORTS[0] + 3))
    [[ $(cli "$port" --tls --cacert "$TEMP/ca.crt" --cert "$TEMP/node.crt" --key "$TEMP/node.key" PING) == PONG ]] &&
        run_interruptible timeout "$SUITE_SECONDS_MAX" "$PYTHON" "$ROOT/scripts/clients/tls.py" "$TEMP" "$port" $((port + 3)) &&
        run_interruptible timeout "$SUITE_SECONDS_MAX" node "$ROOT/target/clients/tls.mjs" "$TEMP" "$port"
}

run_search_suite() {
    local python ports=("${PORTS[0]}" "${PORTS[2]}")
    for python in "$OLD_PYTHON" "$PYTHON"; do
        run_interruptible timeout "$SUITE_SECONDS_MAX" "$python" "$ROOT/scripts/clients/search.py" "${ports[@]}" || return
    done
    run_interruptible timeout "$SUITE_SECONDS_MAX" node "$ROOT/target/clients/search.mjs" "${ports[@]}"
}

run_failover() {
    run_interruptible timeout "$SUITE_SECONDS_MAX" "$PYTHON" "$ROOT/scripts/clients/failover.py" --dir "$DIR" "$@"
}

# run_suite SUITE: succeeds if the suite passed.
run_suite() {
    local victim=(--victim-port "${PORTS[1]}" --victim-pid "$(pid_of "$VICTIM" "$DIR")") ports=${PORTS[*]}
    case $1 in
        redis-cli) run_redis_cli_suite ;;
        search) run_search_suite ;;
        tls) run_tls_suite ;;
        sentinel) run_failover sentinel kill redis-py ioredis node-redis ;;
        haproxy) run_failover --certificates "$TEMP" haproxy kill redis-py ;;
        redis-py)
            run_interruptible timeout "$SUITE_SECONDS_MAX" "$PYTHON" "$ROOT/scripts/clients/suite.py" \
                --ports "${PORTS[@]}" "${victim[@]}" ;;
        ioredis)
            run_interruptible timeout "$SUITE_SECONDS_MAX" node "$ROOT/target/clients/ioredis.mjs" \
                --ports "${ports// /,}" "${victim[@]}" ;;
        node-redis)
            run_interruptible timeout "$SUITE_SECONDS_MAX" node "$ROOT/target/clients/node_redis.mjs" \
                --ports "${ports// /,}" "${victim[@]}" ;;
    esac
}

# run_and_restore SUITE: runs the suite, prints how long it took, and restarts the node that it killed.
run_and_restore() {
    local begin=$SECONDS status=0
    make_victim_master
    run_suite "$1" || status=$?
    if ((status != 0)); then
        FAILED=$((FAILED + 1))
        say "FAILED: $1 (exit code $status; 124: out of time)"
    fi
    say "$1: $((SECONDS - begin)) s"
    if ! process_runs "$(pid_of "$VICTIM" "$DIR")"; then restart_victim; fi
}

# print_logs STATUS: prints the end of each node's log if a suite failed. clean_up calls it.
print_logs() {
    local log
    (($1)) || return 0
    for log in "$TEMP"/state/*.log; do
        [[ -f $log ]] || continue
        printf -- '---- the end of %s\n' "${log##*/}"
        tail -n 20 "$log"
    done
}

parse_arguments() {
    local suite
    for suite in "$@"; do
        if [[ " ${SUITES[*]} " != *" $suite "* ]]; then read_options -- "$suite"; fi
    done
}

main() {
    local suite
    parse_arguments "$@"
    clean_up_at_exit
    require_redis
    require_tool openssl openssl
    require_tool haproxy haproxy
    require_python_packages redis-py-5 scripts/clients/requirements-5.txt
    OLD_PYTHON=$PYTHON
    require_redis_py
    require_node_clients
    find_or_build_binary
    export RINGKV_BIN=$BIN
    unset REDISCLI_AUTH
    TEMP=$(mktemp -d)
    make_certificates 2>"$TEMP/openssl.log" || die "openssl has failed: $(cat "$TEMP/openssl.log")"
    start_on_free_ports 9 start_cluster
    say "three nodes on ports ${PORTS[*]}"
    if (($# == 0)); then set -- "${SUITES[@]}"; fi
    for suite in "$@"; do run_and_restore "$suite"; done
    say "clients: $(($# - FAILED)) suites passed, $FAILED failed"
    ((FAILED == 0))
}

main "$@"
