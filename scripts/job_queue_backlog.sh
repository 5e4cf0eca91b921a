#!/usr/bin/env bash
# The real BullMQ builds a backlog of ten times maxmemory on three nodes with cold values, and works it off while a node is killed and
# returns. The top of scripts/bullmq/backlog.mjs has the checks. A stage of the gate (scripts/test.sh).
#
# Usage: scripts/job_queue_backlog.sh [--mib COUNT] [--cap MIB] [--in-memory]
#
#   --mib COUNT  the maxmemory of each node (default: 32, which takes about two minutes and 3 GB of disk)
#   --cap MIB    a hard cap for each node: the kernel refuses it more memory. That counts all that the node has mapped, which is about
#                100 MiB more than it uses on two cores, and more with further threads.
#   --in-memory  the same backlog without a limit of memory, to compare the rates
#   --help       this text
#
# BullMQ is installed into target/bullmq. Environment: RINGKV_BIN names the binary to test (default: the release build).
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

MIB=32
CAP_MIB=''
IN_MEMORY=''
# Time limit for each MiB, in case it hangs.
SECONDS_PER_MIB=30

# start_cluster BASE_PORT
start_cluster() {
    local index
    {
        # The nodes share one disk and the processors, so each of them stalls now and then.
        printf '[cluster]\nrequest_timeout_ms = 4000\n'
        [[ -n $IN_MEMORY ]] || printf '[server]\nmaxmemory = "%dmb"\ncold_bytes_max = "%dmb"\n' "$MIB" $((20 * MIB))
        for index in 0 1 2; do printf '[[nodes]]\nid = "node-%d"\naddr = "127.0.0.1:%d"\n' $((index + 1)) $(($1 + index)); done
    } >"$TEMP/cluster.toml"
    run_interruptible timeout 120 "$ROOT/scripts/start_cluster.sh" --config "$TEMP/cluster.toml" --dir "$TEMP/state"
}

# Has the nodes run under the hard cap, also after a restart.
apply_cap() {
    require_number --cap "$CAP_MIB" 64 10000000
    require_tool prlimit util-linux
    RINGKV_BIN=$TEMP/capped-ringkv
    printf '#!/usr/bin/env bash\nexec prlimit --data=%d %q "$@"\n' $((CAP_MIB << 20)) "$BIN" >"$RINGKV_BIN"
    chmod +x "$RINGKV_BIN"
}

# print_logs STATUS: prints the end of each node's log if the test failed. clean_up calls it.
print_logs() {
    if (($1)) && [[ -f $TEMP/state/nodes ]]; then tail -n 20 "$TEMP"/state/*.log; fi
}

main() {
    read_options --mib=MIB --cap=CAP_MIB --in-memory:IN_MEMORY -- "$@"
    require_number --mib "$MIB" 8 100000
    clean_up_at_exit
    require_node_packages "$ROOT/scripts/bullmq"
    find_or_build_binary
    export RINGKV_BIN=$BIN
    TEMP=$(mktemp -d)
    if [[ -n $CAP_MIB ]]; then apply_cap; fi
    start_on_free_ports 3 start_cluster
    run_interruptible timeout $((MIB * SECONDS_PER_MIB)) node "$ROOT/target/bullmq/backlog.mjs" \
        "$ROOT/scripts/start_cluster.sh" "$TEMP/state" "$MIB" "${IN_MEMORY:+in-memory}"
}

main "$@"
