#!/usr/bin/env bash
# Builds ringkv in release mode and starts every node of a cluster on this machine. Returns when each node replies, sees its
# peers and is in sync; the nodes keep running. On an error before that, prints a message, stops the nodes that it started, and
# exits with a non-zero status. scripts/stop_cluster.sh stops the cluster; the next start finds its data again.
#
# Usage: scripts/start_cluster.sh [--config FILE | --nodes COUNT [--base-port PORT]] [--read-quorum R] [--dir DIR] [--threads COUNT]
#                                 [--fresh] [--in-memory]
#        scripts/start_cluster.sh --restart ID [--dir DIR] [--threads COUNT]
#
#   --config FILE     the cluster to start (default: cluster.toml at the top of the repository)
#   --nodes COUNT     generate a configuration instead: node-1 to node-COUNT on 127.0.0.1, three copies of each key (or as
#                     many as there are nodes), writes acknowledged by a majority of them
#   --base-port PORT  with --nodes: the port of node-1; the other nodes get the ports after it (default: 7001)
#   --read-quorum R   without --config: how many copies a read asks. With 1 it is faster, but may be stale. The cluster
#                     keeps its data when it is started with another R (default: enough to see every acknowledged write)
#   --dir DIR         the state directory, for data, process ids and logs; each running cluster needs its own (default: .cluster)
#   --threads COUNT   worker threads of each node (default: as configured, else one per processor)
#   --fresh           delete the data that this cluster has in the state directory first
#   --in-memory       give the nodes no directory for their data
#   --restart ID      restart a node that has exited, in the running cluster of --dir, with the binary that the other nodes run
#   --help            this text
#
# Environment:
#   RINGKV_BIN                    the binary to run, also with --restart; nothing is built then
#   RUST_LOG, RINGKV_REQUIREPASS  passed on to the nodes
#   RINGKV_PASSWORD               the password with which this script logs in to the nodes (default: RINGKV_REQUIREPASS, else
#                                 the configuration's `requirepass` if that has no escape sequences)
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# Longest wait for a node to reply, see its peers and catch up.
READY_SECONDS_MAX=60
LOG_TAIL_LINES=15
# A node serves HTTP this far above its own port.
HTTP_PORT_OFFSET=1000
# And the Sentinel protocol this far, as Redis has 6379 and 26379.
SENTINEL_PORT_OFFSET=20000

CONFIG='' NODES='' BASE_PORT='' READ_QUORUM='' THREADS='' RESTART='' FRESH='' IN_MEMORY=''
# The directory in which each node gets one for its data; empty if this script gives them none.
DATA=''
DASHBOARD=''
SENTINELS=()
DIR=$ROOT/.cluster
# Parallel arrays with one entry per configured node. PIDS has the node's process id, or 0 if the node does not run.
IDS=() HOSTS=() PORTS=() PIDS=()
# Positions in these arrays of the nodes that this script launched; roll_back stops them after a failure.
LAUNCHED=()

parse_arguments() {
    read_options --config=CONFIG --nodes=NODES --base-port=BASE_PORT --dir=DIR --threads=THREADS --restart=RESTART \
        --read-quorum=READ_QUORUM --fresh:FRESH --in-memory:IN_MEMORY -- "$@"
    check_arguments
}

check_arguments() {
    [[ -z $CONFIG || -z $NODES$BASE_PORT ]] || usage_error "--config already says which nodes there are: leave out --nodes and --base-port"
    [[ -z $CONFIG || -z $READ_QUORUM ]] || usage_error "with --config, write read_quorum into that file and leave out --read-quorum"
    [[ -z $RESTART || -z $CONFIG$NODES$BASE_PORT$READ_QUORUM$FRESH$IN_MEMORY ]] || usage_error "--restart takes the configuration of the running cluster: leave out the others"
    if [[ -n $BASE_PORT && -z $NODES ]]; then NODES=3; fi
    if [[ -n $NODES ]]; then
        require_number --nodes "$NODES" 1 64
        BASE_PORT=${BASE_PORT:-7001}
        require_number --base-port "$BASE_PORT" 1 $((65536 - NODES))
    fi
    if [[ -n $READ_QUORUM ]]; then require_number --read-quorum "$READ_QUORUM" 1 $((${NODES:-3} < 3 ? NODES : 3)); fi
    if [[ -n $THREADS ]]; then require_number --threads "$THREADS" 1 1024; fi
}

# ---- the state directory and the configuration ----

open_state() {
    mkdir -p "$DIR" || die "cannot make the directory $DIR"
    DIR=$(realpath "$DIR")
    lock_state "$DIR"
}

refuse_if_running() {
    local running
    running=$(running_nodes "$DIR")
    [[ -z $running ]] || die "a cluster is running already, with its state in $DIR:"$'\n'"$(describe <<<"$running")"$'\n'"Stop it first: $(stop_command)"
}

# Formats lines of the `nodes` file for display.
describe() {
    local id pid host port
    while IFS=$TAB read -r id pid host port; do
        printf '  %-10s %-21s pid %s\n' "$id" "$host:$port" "$pid"
    done
}

# Prints the command that stops the cluster, as it has to be typed in the current directory.
stop_command() {
    local script=scripts/stop_cluster.sh
    if [[ $PWD != "$ROOT" ]]; then script=$(printf %q "$ROOT/$script"); fi
    if [[ $DIR == "$ROOT/.cluster" ]]; then say "$script"; else say "$script --dir $(printf %q "$DIR")"; fi
}

choose_config() {
    if [[ -n $RESTART ]]; then
        [[ -f $DIR/nodes && -f $DIR/config ]] || die "no cluster was started in $DIR, so there is no node to restart"
        CONFIG=$(<"$DIR/config")
    elif [[ -n $NODES ]]; then
        CONFIG=$DIR/generated.toml
        generate_config >"$CONFIG"
    elif [[ -n $READ_QUORUM ]]; then
        CONFIG=$DIR/generated.toml
        grep -Eq '^(#: )?read_quorum *=' "$ROOT/cluster.toml" || die "--read-quorum needs a line for read_quorum in $ROOT/cluster.toml"
        # The copy may hold a password.
        sed -E "s/^(#: )?read_quorum *=.*/read_quorum = $READ_QUORUM/" "$ROOT/cluster.toml" | install -m 600 /dev/stdin "$CONFIG"
    else
        CONFIG=${CONFIG:-$ROOT/cluster.toml}
    fi
    [[ -f $CONFIG ]] || die "there is no file $CONFIG"
    CONFIG=$(realpath "$CONFIG")
}

generate_config() {
    local copies=$((NODES < 3 ? NODES : 3))
    cat <<TOML
# Written by scripts/start_cluster.sh --nodes $NODES --base-port $BASE_PORT.
[cluster]
name = "local-$NODES"
replication_factor = $copies
write_quorum = $((copies / 2 + 1))
${READ_QUORUM:+read_quorum = $READ_QUORUM}
TOML
    node_tables "$BASE_PORT" "$NODES"
}

check_config() {
    local complaint
    complaint=$("$BIN" check --config "$CONFIG" </dev/null 2>&1 9>&-) || die "ringkv refuses $CONFIG:"$'\n'"$complaint"
}

# Prints id and address of every [[nodes]] table, separated by a tab. Expects a file that has passed `ringkv check`.
nodes_of_config() {
    awk -v tab="$TAB" -v quotes="[\"']" '
        function text(line, quote) {
            match(line, quotes)
            quote = substr(line, RSTART, 1)
            line = substr(line, RSTART + 1)
            return substr(line, 1, index(line, quote) - 1)
        }
        function flush() { if (id != "" && addr != "") print id tab addr; id = addr = "" }
        /^[ \t]*\[/ { flush(); inside = /^[ \t]*\[\[[ \t]*nodes[ \t]*\]\]/ }
        inside && /^[ \t]*id[ \t]*=/ { id = text(substr($0, index($0, "=") + 1)) }
        inside && /^[ \t]*addr[ \t]*=/ { addr = text(substr($0, index($0, "=") + 1)) }
        END { flush() }
    ' "$CONFIG"
}

# Prints `requirepass` of the [server] table if there is one. Does not decode escape sequences.
password_of_config() {
    awk -v quotes="[\"']" '
        /^[ \t]*\[/ { inside = /^[ \t]*\[[ \t]*server[ \t]*\]/ }
        inside && /^[ \t]*requirepass[ \t]*=/ {
            line = substr($0, index($0, "=") + 1)
            match(line, quotes)
            quote = substr(line, RSTART, 1)
            line = substr(line, RSTART + 1)
            print substr(line, 1, index(line, quote) - 1)
        }
    ' "$CONFIG"
}

# reachable_host ADDRESS: prints the address at which to connect to a node that listens on ADDRESS.
reachable_host() {
    case $1 in
        0.0.0.0 | '') printf '127.0.0.1' ;;
        '[::]') printf '::1' ;;
        '['*']') printf '%s' "${1:1:-1}" ;;
        *) printf '%s' "$1" ;;
    esac
}

read_nodes() {
    local id addr
    # The password with which this script logs in; the nodes themselves read RINGKV_REQUIREPASS.
    export RINGKV_PASSWORD=${RINGKV_PASSWORD:-${RINGKV_REQUIREPASS:-$(password_of_config)}}
    while IFS=$TAB read -r id addr; do
        IDS+=("$id")
        HOSTS+=("$(reachable_host "${addr%:*}")")
        PORTS+=("${addr##*:}")
        PIDS+=(0)
    done < <(nodes_of_config)
    ((${#IDS[@]})) || die "$CONFIG has no [[nodes]] table with id and addr"
}

# is_configured KEY: whether the configuration or the environment has this setting.
is_configured() {
    local variable=RINGKV_${1^^}
    [[ -n ${!variable:-} ]] || grep -Eq "^[[:blank:]]*$1[[:blank:]]*=" "$CONFIG"
}

# Sets DATA. A node refuses the data of a cluster with another name or ring, so each such cluster gets a directory of its own.
choose_data() {
    local sum
    if is_configured dir; then
        [[ -z $FRESH$IN_MEMORY ]] || die "the setting dir names a directory, so --fresh and --in-memory do not apply"
        return
    fi
    # The flag --dir would outrank this setting.
    if grep -Eq '^[[:blank:]]*in_memory[[:blank:]]*=[[:blank:]]*.?(true|yes)' "$CONFIG"; then IN_MEMORY=yes; fi
    sum=$(sed 's/#.*//' "$CONFIG" | tr -d " \t\r\"'" | grep -E '^(name|id|replication_factor|virtual_nodes)=' | LC_ALL=C sort | cksum)
    DATA=$DIR/data/${sum%% *}
    if [[ -n $FRESH ]]; then rm -rf -- "$DATA"; fi
    if [[ -n $IN_MEMORY ]]; then DATA=''; fi
}

# ---- launching ----

# further_port POSITION OFFSET HOST: prints the port that is OFFSET above the node's own, or 0 if that cannot be had on HOST.
further_port() {
    local port=$((PORTS[$1] + $2)) first_ephemeral
    # From there on, any outgoing connection may hold the port.
    first_ephemeral=$(cut -f 1 /proc/sys/net/ipv4/ip_local_port_range)
    if ((port >= first_ephemeral)) || [[ " ${PORTS[*]} " == *" $port "* ]] || port_open "$3" "$port"; then port=0; fi
    printf '%d' "$port"
}

require_free_ports() {
    local i
    for i in "$@"; do
        if port_open "${HOSTS[i]}" "${PORTS[i]}"; then
            die "port ${PORTS[i]} of ${IDS[i]} (${HOSTS[i]}) is in use; nothing was started"
        fi
    done
}

log_of() {
    printf '%s/%s.log' "$DIR" "${1//\//_}"
}

# launch POSITION: starts the node in its own session, so that it keeps running when this script exits or the terminal is closed.
launch() {
    local log port options=() variables=()
    log=$(log_of "${IDS[$1]}")
    if [[ -n $THREADS ]]; then options+=(--threads "$THREADS"); fi
    if [[ -n $DATA ]]; then
        options+=(--dir "$DATA/${IDS[$1]//\//_}")
    elif ! is_configured dir; then
        variables+=(RINGKV_IN_MEMORY=yes)
    fi
    if ! is_configured http; then
        # With port 0 the system chooses a free one.
        port=$(further_port "$1" "$HTTP_PORT_OFFSET" 127.0.0.1)
        options+=(--http "127.0.0.1:$port")
        if ! is_configured http_anonymous_kv; then variables+=(RINGKV_HTTP_ANONYMOUS_KV=yes); fi
        if ((port)); then DASHBOARD=${DASHBOARD:-http://127.0.0.1:$port/}; fi
    fi
    if ! is_configured sentinel_port; then
        port=$(further_port "$1" "$SENTINEL_PORT_OFFSET" "${HOSTS[$1]}")
        options+=(--sentinel-port "$port")
        if ((port)); then SENTINELS+=("${HOSTS[$1]}:$port"); fi
    fi
    LAUNCHED+=("$1")
    env "${variables[@]}" setsid "$BIN" --config "$CONFIG" --node "${IDS[$1]}" "${options[@]}" </dev/null >>"$log" 2>&1 9>&- &
    PIDS[$1]=$!
    write_state
}

# Writes the state files. Called after every launch, so that stop_cluster.sh finds each node even if this script is killed. The
# process id of a node that does not run is 0.
write_state() {
    local i
    printf '%s\n' "$CONFIG" >"$DIR/config"
    printf '%s\n' "$BIN" >"$DIR/binary"
    printf '%s\n' "$DATA" >"$DIR/data-directory"
    for i in "${!IDS[@]}"; do
        printf '%s\t%s\t%s\t%s\n' "${IDS[i]}" "${PIDS[i]}" "${HOSTS[i]}" "${PORTS[i]}"
    done >"$DIR/nodes"
}

# Runs when the script exits before the cluster is ready, also after a signal: stops the nodes that this script launched and waits
# until they have exited.
roll_back() {
    local status=$? i pids=()
    trap '' INT TERM HUP
    for i in "${LAUNCHED[@]}"; do pids+=("${PIDS[i]}"); PIDS[i]=0; done
    ((${#pids[@]})) || exit "$status"
    signal TERM "${pids[@]}"
    wait_until_gone "$STOP_SECONDS_MAX" "${pids[@]}" || signal KILL "${pids[@]}"
    wait_until_gone "$STOP_SECONDS_MAX" "${pids[@]}" || warn "still there after SIGKILL: ${pids[*]}"
    if [[ -n $RESTART ]]; then write_state; else rm -f "$DIR/nodes"; fi
    warn "not started; every node that this run launched was stopped again"
    exit "$status"
}

# ---- waiting ----

log_tail() {
    local log
    log=$(log_of "$1")
    printf 'the end of its log (%s):\n' "$log"
    tail -n "$LOG_TAIL_LINES" "$log" | sed 's/^/  | /'
}

require_alive() {
    local i
    for i in "${LAUNCHED[@]}"; do
        process_runs "${PIDS[i]}" || die "${IDS[i]} ended while starting; $(log_tail "${IDS[i]}")"
    done
}

# Prints how many peers a node should see: all other nodes or, with --restart, all others that run.
peers_expected() {
    local pid running=0
    for pid in "${PIDS[@]}"; do
        if ((pid)); then running=$((running + 1)); fi
    done
    printf '%d' $((running - 1))
}

# not_ready_reason POSITION PEERS: prints why the node is not ready yet, or nothing if it is ready. PEERS is how many peers it should
# see.
not_ready_reason() {
    local info id known up syncing others=$((${#IDS[@]} - 1))
    info=$(info_ring "${HOSTS[$1]}" "${PORTS[$1]}") || info=''
    id=$(field node_id "$info") known=$(field peers_known "$info")
    # Counts only peers that are up: one that is syncing does not count toward a write quorum yet.
    up=$(grep -c '^peer[0-9]*:.*,state=up,' <<<"$info") || up=0
    syncing=$(field slots_syncing "$info")
    if [[ -z $info ]]; then
        say "does not answer INFO at ${HOSTS[$1]}:${PORTS[$1]}"
    elif [[ $id != "${IDS[$1]}" ]]; then
        say "is not who answers at ${HOSTS[$1]}:${PORTS[$1]}: that is '$id'"
    elif [[ $known != "$others" ]]; then
        say "knows of '$known' peers, not $others"
    elif ((up < $2)); then
        say "sees '$up' of $2 peers"
    elif [[ $syncing != 0 ]]; then
        say "is still catching up on '$syncing' slots"
    elif [[ $info == *,state=syncing,* ]]; then
        say "has not heard yet that each peer has caught up"
    fi
}

wait_until_ready() {
    local deadline=$((SECONDS + READY_SECONDS_MAX)) peers i reason
    peers=$(peers_expected)
    for i in "${LAUNCHED[@]}"; do
        while reason=$(not_ready_reason "$i" "$peers") && [[ -n $reason ]]; do
            require_alive
            ((SECONDS < deadline)) || die "after $READY_SECONDS_MAX s ${IDS[i]} $reason; $(log_tail "${IDS[i]}")"
            sleep 0.1
        done
    done
    require_alive
}

# ---- the two ways to start ----

start_all() {
    local i
    refuse_if_running
    find_or_build_binary
    choose_config
    check_config
    read_nodes
    require_free_ports "${!IDS[@]}"
    choose_data
    trap roll_back EXIT
    for i in "${!IDS[@]}"; do
        : >"$(log_of "${IDS[i]}")"
        launch "$i"
    done
    wait_until_ready
}

# Sets PIDS for the nodes that still run.
load_running_pids() {
    local id pid rest i
    while IFS=$TAB read -r id pid rest; do
        for i in "${!IDS[@]}"; do
            if [[ ${IDS[i]} == "$id" ]]; then PIDS[i]=$pid; fi
        done
    done < <(running_nodes "$DIR")
}

position_of() {
    local i
    for i in "${!IDS[@]}"; do
        if [[ ${IDS[i]} == "$1" ]]; then
            printf '%d' "$i"
            return
        fi
    done
    die "$CONFIG has no node '$1', only: ${IDS[*]}"
}

# Sets BIN to the binary that the running nodes were started with, unless RINGKV_BIN names another one. If that file has been
# rebuilt since, copies the old binary from a running node's /proc/PID/exe and uses the copy.
find_binary_of_cluster() {
    local pid rest running=''
    BIN=$(cat "$DIR/binary" 2>/dev/null) || BIN=''
    if [[ -z ${RINGKV_BIN:-} ]]; then
        while IFS=$TAB read -r _ pid rest; do
            if [[ $BIN -ef /proc/$pid/exe ]] || cmp -s "$BIN" "/proc/$pid/exe"; then return; fi
            running=$pid
        done < <(running_nodes "$DIR")
        if [[ -n $running ]]; then
            BIN=$DIR/ringkv
            cp --remove-destination "/proc/$running/exe" "$BIN" || die "cannot copy the binary of process $running to $BIN"
            return
        fi
        if [[ -x $BIN ]]; then return; fi
    fi
    find_or_build_binary
}

restart_one() {
    local i
    choose_config
    find_binary_of_cluster
    check_config
    read_nodes
    load_running_pids
    i=$(position_of "$RESTART")
    ((!PIDS[i])) || die "$RESTART is running already, as process ${PIDS[i]}"
    require_free_ports "$i"
    if [[ -f $DIR/data-directory ]]; then DATA=$(<"$DIR/data-directory"); fi
    trap roll_back EXIT
    launch "$i"
    wait_until_ready
}

report() {
    local first=0 last=$((${#IDS[@]} - 1))
    say "The cluster is up, its logs are in $DIR:"
    running_nodes "$DIR" | describe
    if [[ -n $DATA ]]; then say "Data:  $DATA (--fresh deletes it)"; fi
    if [[ -n $DASHBOARD ]]; then say "Dashboard: $DASHBOARD"; fi
    # After a restart only the port of that one node is known, which would look as if the others had none.
    if [[ -z $RESTART ]] && ((${#SENTINELS[@]})); then say "Sentinel: ${SENTINELS[*]}"; fi
    say "Try:   $(cli_command $first) SET greeting hello && $(cli_command $last) GET greeting"
    say "Stop:  $(stop_command)"
}

cli_command() {
    if [[ ${HOSTS[$1]} == 127.0.0.1 ]]; then
        printf 'redis-cli%s -p %s' "${RINGKV_PASSWORD:+ --askpass}" "${PORTS[$1]}"
    else
        printf 'redis-cli%s -h %s -p %s' "${RINGKV_PASSWORD:+ --askpass}" "${HOSTS[$1]}" "${PORTS[$1]}"
    fi
}

main() {
    parse_arguments "$@"
    [[ -r /proc/self/stat ]] || die "this script needs Linux: it tells its nodes from other processes by /proc"
    # Until the first node is launched, the only process to end on exit is a build. After that, roll_back replaces this trap.
    trap end_children EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM HUP
    open_state
    if [[ -n $RESTART ]]; then restart_one; else start_all; fi
    trap - EXIT
    report
}

main "$@"
