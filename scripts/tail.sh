#!/usr/bin/env bash
# Measures tail latency under difficult conditions, in three parts:
#   loading     a client that sends one request per millisecond while millions of keys are loaded
#   neighbours  fifty ordinary clients beside demanding ones: 10 MB values, pipelines of 10,000 requests, a client that never reads
#   replica     writes to a cluster of three nodes while one replica is suspended or reached over a slow link
# The first two parts also measure redis-server. For the slowest requests during loading, the script prints how much of their time
# the server itself used, and how much other processes, the kernel and the hypervisor took. All servers share one core, and the
# clients another. Prints the tables and writes them as Markdown.
#
# Usage: scripts/tail.sh [--quick] [--keys COUNT] [--seconds COUNT] [--rounds COUNT] [--part NAME] [--gate] [--out FILE]
#
#   --quick          load one million keys instead of ten, and run one round of 3 s
#   --keys COUNT     how many keys to load
#   --seconds COUNT  how long each run of the ordinary clients takes (default: 5)
#   --rounds COUNT   how many rounds to run; the tables show medians (default: 3)
#   --part NAME      run only this part: loading, neighbours or replica; writes no file unless --out is given
#   --gate           exit with 1 if a goal is missed
#   --out FILE       the Markdown file (default: target/bench/tail.md)
#   --help           this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# Delay of the slow link to the third replica, in each direction.
DELAY_MS=50
# Limit for stored hints, small enough to be reached during a run.
HINT_BYTES_MAX=33554432

QUICK='' GATE='' KEYS='' RUN_SECONDS='' ROUNDS='' PART='' OUT=''
COMMAND="scripts/tail.sh${*:+ $*}"
LINK_PID=''

parse_arguments() {
    read_options --quick:QUICK --gate:GATE --keys=KEYS --seconds=RUN_SECONDS --rounds=ROUNDS --part=PART --out=OUT -- "$@"
    KEYS=${KEYS:-$((${QUICK:-0} ? 1000000 : 10000000))}
    RUN_SECONDS=${RUN_SECONDS:-$((${QUICK:-0} ? 3 : 5))}
    ROUNDS=${ROUNDS:-$((${QUICK:-0} ? 1 : 3))}
    require_number --keys "$KEYS" 1000 100000000
    require_number --seconds "$RUN_SECONDS" 1 600
    require_number --rounds "$ROUNDS" 1 100
    case $PART in
        '') OUT=${OUT:-$ROOT/target/bench/tail.md} ;;
        loading | neighbours | replica) ;;
        *) usage_error "--part is loading, neighbours or replica, not '$PART'" ;;
    esac
    if [[ -n $OUT ]]; then OUT=$(results_file "$OUT"); fi
}

# config BASE_PORT COUNT: prints the configuration of COUNT nodes with consecutive ports from BASE_PORT on.
config() {
    printf '[cluster]\nread_quorum = 1\n[server]\nworker_threads = 1\nhint_bytes_max = %d\n' "$HINT_BYTES_MAX"
    node_tables "$1" "$2"
}

# launch NAME: starts the nodes of $TEMP/NAME.toml, with their state in $TEMP/NAME. They inherit the core from start_cluster.sh.
launch() {
    run_interruptible taskset -c "$SERVER_CORE" "$ROOT/scripts/start_cluster.sh" --in-memory --config "$TEMP/$1.toml" --dir "$TEMP/$1"
}

# start NAME COUNT BASE_PORT
start() {
    config "$3" "$2" >"$TEMP/$1.toml"
    launch "$1"
}

# start_with_slow_link NAME DELAY_MS BASE_PORT: starts three nodes. The other nodes reach the third one through a proxy at the fourth
# port, which delays the traffic.
start_with_slow_link() {
    config "$3" 3 >"$TEMP/$1.toml"
    printf 'announce = "127.0.0.1:%d"\n' $(($3 + 3)) >>"$TEMP/$1.toml"
    start_link $(($3 + 3)) $(($3 + 2)) "$2"
    if launch "$1"; then return; fi
    stop_link
    return 1
}

# start_link PORT TO_PORT DELAY_MS: starts a proxy that listens on PORT and forwards all traffic to TO_PORT and back after DELAY_MS.
start_link() {
    taskset -c "$CLIENT_CORE" "$EXAMPLE" slow-link --listen "$1" --port "$2" --delay-ms "$3" \
        </dev/null &>"$TEMP/link-$1.log" &
    LINK_PID=$!
}

stop_link() {
    signal KILL "$LINK_PID"
    wait "$LINK_PID" 2>/dev/null || true
}

# servers NAME: prints the port of the cluster's first node, then the process ids of all its nodes, one per line.
servers() {
    head -n 1 "$TEMP/$1/nodes" | cut -f 4
    cut -f 2 "$TEMP/$1/nodes"
}

measure() {
    local arguments=() one three near far
    if [[ $PART != replica ]]; then
        start_redis "$SERVER_CORE"
        start_on_free_ports 1 start one 1
        mapfile -t one < <(servers one)
        arguments+=(--redis "$REDIS_PORT" "$REDIS_PID" --one "${one[@]}")
    fi
    if [[ -z $PART || $PART == replica ]]; then
        start_on_free_ports 3 start three 3
        start_on_free_ports 4 start_with_slow_link near 0
        start_on_free_ports 4 start_with_slow_link far "$DELAY_MS"
        mapfile -t three < <(servers three)
        mapfile -t near < <(servers near)
        mapfile -t far < <(servers far)
        arguments+=(--three "${three[@]}" --near "${near[@]}" --far "${far[@]}")
    fi
    run_interruptible python3 "$ROOT/bench/drivers/tail.py" --load "$EXAMPLE" --server-core "$SERVER_CORE" --client-core "$CLIENT_CORE" \
        --keys "$KEYS" --seconds "$RUN_SECONDS" --rounds "$ROUNDS" --delay-ms "$DELAY_MS" --hint-bytes-max "$HINT_BYTES_MAX" \
        "${arguments[@]}" ${PART:+--part "$PART"} ${GATE:+--gate} ${OUT:+--out "$OUT"} --command "$COMMAND"
}

main() {
    parse_arguments "$@"
    prepare_to_measure
    build_example tail_load
    choose_cores
    measure
}

main "$@"
