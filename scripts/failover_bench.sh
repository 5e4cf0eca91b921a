#!/usr/bin/env bash
# Kills a node with kill -9 at full load, in ringkv and in Redis Cluster, and measures the effect on clients: for how long a key could
# not be written, how many requests failed, and how many acknowledged writes are lost. The same program (bench/generators/failover_load.rs)
# writes to both systems. Prints the table and writes it as Markdown.
#
# ringkv: three nodes, N=3 W=2. Redis Cluster: three primaries with a replica each, once with the default
# cluster-node-timeout of 15000 ms and once with 5000 ms. Each round uses a new cluster. Before the keys are read back, the killed
# node is restarted and has caught up.
#
# A second table shows what the clients of the other nodes notice when one of three or five nodes is killed, hangs or is stopped:
# errors, wrong counters and the longest wait. It takes about three minutes. After an error or a wrong counter the script exits with 1.
#
# Usage: scripts/failover_bench.sh [--quick] [--rounds COUNT] [--valkey PROGRAM] [--out FILE]
#        scripts/failover_bench.sh --other-nodes
#
#   --quick           one round per system instead of three
#   --rounds COUNT    how many rounds per system (default: 3)
#   --valkey PROGRAM  a valkey-server to make the cluster of, instead of redis-server
#   --out FILE        the Markdown file (default: bench/failover.md)
#   --other-nodes     print only the second table, and write no file
#   --help            this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

READY_SECONDS_MAX=40
# Time limit for the load of one round, and for reading the keys back.
LOAD_SECONDS_MAX=150

ROUNDS='' QUICK='' OTHER_NODES='' VALKEY='' OUT=$ROOT/bench/failover.md
# Process ids and ports of the Redis Cluster of the current round, by position.
REDIS_PIDS=() REDIS_PORTS=()

parse_arguments() {
    read_options --quick:QUICK --other-nodes:OTHER_NODES --rounds=ROUNDS --valkey=VALKEY --out=OUT -- "$@"
    ROUNDS=${ROUNDS:-$((${QUICK:-0} ? 1 : 3))}
    require_number --rounds "$ROUNDS" 1 100
    OUT=$(results_file "$OUT")
    if [[ -n $VALKEY ]]; then require_valkey; fi
    COMMAND="scripts/failover_bench.sh --rounds $ROUNDS${VALKEY:+ --valkey valkey-server}"
}

# load NAME ROUND VICTIM PORT...: runs the load, during which the process VICTIM is killed. Writes the figures to $TEMP/NAME.ROUND.
load() {
    local name=$1 round=$2 victim=$3 ports
    shift 3
    ports=$(IFS=,; printf '%s' "$*")
    run_interruptible timeout "$LOAD_SECONDS_MAX" "$EXAMPLE" write --ports "$ports" ${CLUSTER_FLAG:+"$CLUSTER_FLAG"} --victim "$victim" \
        --acknowledged "$TEMP/acknowledged" >"$TEMP/$name.$round" || die "the load failed for $name"
}

# read_back NAME ROUND PORT...: reads all keys and appends the number of lost acknowledged writes to $TEMP/NAME.ROUND.
read_back() {
    local name=$1 round=$2 ports
    shift 2
    ports=$(IFS=,; printf '%s' "$*")
    run_interruptible timeout "$LOAD_SECONDS_MAX" "$EXAMPLE" check --ports "$ports" ${CLUSTER_FLAG:+"$CLUSTER_FLAG"} \
        --acknowledged "$TEMP/acknowledged" >>"$TEMP/$name.$round" || die "reading back failed for $name"
    say "$name, round $round: $(tr '\n' ' ' <"$TEMP/$name.$round")"
}

# ---- ringkv ----

# start_ringkv BASE_PORT
start_ringkv() {
    printf '[cluster]\nreplication_factor = 3\nwrite_quorum = 2\nread_quorum = 2\n[server]\nworker_threads = 1\n%s\n' \
        "$(node_tables "$1" 3)" >"$TEMP/cluster.toml"
    run_interruptible "$ROOT/scripts/start_cluster.sh" --in-memory --config "$TEMP/cluster.toml" --dir "$TEMP/ringkv"
}

round_of_ringkv() {
    local ports pids
    start_on_free_ports 3 start_ringkv
    mapfile -t pids < <(cut -f 2 "$TEMP/ringkv/nodes")
    mapfile -t ports < <(cut -f 4 "$TEMP/ringkv/nodes")
    CLUSTER_FLAG='' load "$1" "$2" "${pids[0]}" "${ports[@]}"
    run_interruptible "$ROOT/scripts/start_cluster.sh" --restart node-1 --dir "$TEMP/ringkv" &>"$TEMP/start.log" \
        || die "node-1 did not come back: $(<"$TEMP/start.log")"
    CLUSTER_FLAG='' read_back "$1" "$2" "${ports[@]}"
    stop_servers_below "$TEMP"
}

# ---- Redis Cluster ----

# start_redis_node POSITION TIMEOUT_MS
start_redis_node() {
    local port=${REDIS_PORTS[$1]} dir=$TEMP/redis.${REDIS_PORTS[$1]}
    mkdir -p "$dir"
    # Started in a subshell; otherwise this shell would print a message when the server is killed.
    (
        cd "$dir"
        "${VALKEY:-redis-server}" --port "$port" --bind 127.0.0.1 --cluster-enabled yes --cluster-port $((port + 6)) \
            --cluster-node-timeout "$2" --save '' --appendonly no </dev/null &>>log &
        printf '%s' $! >pid
    )
    REDIS_PIDS[$1]=$(<"$dir/pid")
}

# until_redis WHAT COMMAND...: repeats COMMAND until it succeeds. Exits with an error that names WHAT after READY_SECONDS_MAX.
until_redis() {
    local what=$1 deadline=$((SECONDS + READY_SECONDS_MAX))
    shift
    until "$@"; do
        ((SECONDS < deadline)) || die "after $READY_SECONDS_MAX s, still not: $what"
        sleep 0.1
    done
}

all_answer() {
    local i port
    for i in "${!REDIS_PORTS[@]}"; do
        port=${REDIS_PORTS[i]}
        process_runs "${REDIS_PIDS[i]}" || die "redis-server ended: $(<"$TEMP/redis.$port/log")"
        [[ $(cli "$port" PING) == PONG ]] || return 1
    done
}

all_agree() {
    local port
    for port in "${REDIS_PORTS[@]}"; do [[ $(cli "$port" CLUSTER INFO) == *cluster_state:ok* ]] || return 1; done
}

# are_replicated POSITION...: succeeds if each of these servers is a primary with a replica in sync, or a replica in sync.
are_replicated() {
    local i said
    for i in "$@"; do
        said=$(cli "${REDIS_PORTS[i]}" INFO replication)
        [[ $said == *state=online* || $said == *master_link_status:up* ]] || return 1
    done
}

start_redis_cluster() {
    local base i addresses=()
    base=$(free_base_port 12)
    REDIS_PORTS=() REDIS_PIDS=()
    for i in 0 1 2 3 4 5; do
        REDIS_PORTS+=($((base + i)))
        addresses+=("127.0.0.1:$((base + i))")
    done
    for i in 0 1 2 3 4 5; do start_redis_node "$i" "$1"; done
    until_redis "six redis-servers that answer" all_answer
    run_interruptible timeout 60 redis-cli --cluster create "${addresses[@]}" --cluster-replicas 1 --cluster-yes &>"$TEMP/create.log" \
        || die "redis-cli --cluster create failed: $(<"$TEMP/create.log")"
    until_redis "a Redis Cluster in agreement" all_agree
    until_redis "a replica in step with each primary" are_replicated 0 1 2 3 4 5
}

round_of_redis() {
    start_redis_cluster "$3"
    CLUSTER_FLAG=--redis-cluster load "$1" "$2" "${REDIS_PIDS[0]}" "${REDIS_PORTS[@]}"
    start_redis_node 0 "$3"
    until_redis "a Redis Cluster in agreement" all_agree
    until_redis "the killed node back in step" are_replicated 0
    CLUSTER_FLAG=--redis-cluster read_back "$1" "$2" "${REDIS_PORTS[@]}"
    stop_servers_below "$TEMP"
    rm -r "$TEMP"/redis.*/
}

# ---- the run ----

compare_with_redis() {
    local round
    build_example failover_load
    for ((round = 1; round <= ROUNDS; round++)); do
        round_of_ringkv ringkv "$round"
        round_of_redis redis-15000 "$round" 15000
        round_of_redis redis-5000 "$round" 5000
    done
    run_interruptible python3 "$ROOT/bench/drivers/failover_bench.py" --figures "$TEMP" --out "$OUT" --command "$COMMAND" \
        ${VALKEY:+--valkey "$VALKEY"}
}

# measure_other_nodes OPTION...
measure_other_nodes() {
    build_example delay_proxy
    run_interruptible python3 "$ROOT/bench/drivers/other_nodes_bench.py" --directory "$TEMP" --proxy "$EXAMPLE" "$@"
}

main() {
    parse_arguments "$@"
    prepare_to_measure
    if [[ -n $OTHER_NODES ]]; then
        measure_other_nodes
    else
        compare_with_redis
        measure_other_nodes --append-to "$OUT"
    fi
}

main "$@"
