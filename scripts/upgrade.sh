#!/usr/bin/env bash
# Upgrades a running cluster of the previous release node by node and then downgrades it again, while clients use it. Fails if a write
# is lost, a deleted value comes back, a counter is wrong, or a request fails at a node that does not restart.
# In the end all nodes are stopped, and each of the two releases must open the directories that the other has left.
#
# That is done with R = 1 and with R = 2. The cluster with R = 2 also has rules for hash tags and cold values. The tool of the previous
# release runs a continuous backup of it all the time, and this release restores two of its moments.
# A third cluster is upgraded and downgraded under the real BullMQ (scripts/bullmq/faults.mjs), which needs Node.js.
#
# Usage: scripts/upgrade.sh [--build-only] [--help]
#
#   --build-only  only build the previous release
#   --help        this text
#
# Environment: RINGKV_BIN names the binary to upgrade to (default: the release build).
#
# The previous release is built once, without optimisation of its own code, and kept in target/upgrade.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

NODES=3
REQUEST_TIMEOUT_MS=3000
# Time limit for the upgrade and downgrade of one cluster.
UPGRADE_SECONDS_MAX=600

BUILD_ONLY=''

# Builds the previous release if its binary is missing. A lock keeps concurrent runs from building at the same time.
build_previous() {
    local dir=${PREVIOUS_BIN%/*} begin=$SECONDS package settings=()
    mkdir -p "$dir"
    exec 6>"$dir/lock"
    flock -w 1800 6 || die "waited 30 minutes for $dir/lock"
    if [[ ! -x $PREVIOUS_BIN ]]; then
        require_to_build
        # CI makes a shallow clone by default.
        git -C "$ROOT" cat-file -e "$PREVIOUS_COMMIT" \
            || die "commit $PREVIOUS_COMMIT is not in this clone, so there is no release to upgrade from. Fetch the whole history with" \
                "'git fetch --unshallow'; in CI let the checkout do it (fetch-depth: 0)"
        say "building the previous release in $dir, once"
        rm -rf "$dir/source"
        mkdir "$dir/source"
        # With the commit's own time on its files, cargo could take the build of another commit for up to date.
        # Its .cargo only tunes the allocator, which would then be built again, for it and for the tests.
        git -C "$ROOT" archive "$PREVIOUS_COMMIT" | tar -x --touch --exclude=.cargo -C "$dir/source"
        # These settings also keep its crates apart from those of this checkout, which may have the same names and versions.
        while read -r package; do
            settings+=("--config=profile.dev.package.$package."{debug,debug-assertions,overflow-checks,incremental}"=false")
            settings+=("--config=profile.dev.package.$package.opt-level=0")
        done < <(sed -n 's/^name = "\(ringkv.*\)"/\1/p' "$dir/source/Cargo.lock")
        # The profile and the build directory are those of the tests, so the dependencies that they have in common are built once.
        run_interruptible env -C "$dir/source" CARGO_BUILD_BUILD_DIR="$(target_directory)" \
            CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=2 \
            cargo build --locked --bin ringkv --target-dir "$dir/build" --config 'profile.dev.lto="off"' \
            "${settings[@]}" 6>&- || die "the previous release could not be built, see above"
        cp "$dir/build/debug/ringkv" "$PREVIOUS_BIN.new"
        mv "$PREVIOUS_BIN.new" "$PREVIOUS_BIN"
        rm -rf "$dir/source"
        say "built it in $((SECONDS - begin)) s"
    fi
    exec 6>&-
}

# start_previous DIR READ_QUORUM SERVER_SETTINGS BASE_PORT: starts a cluster of the previous release, which chooses no R if READ_QUORUM
# is empty. The long request timeout keeps nodes from being considered dead when a busy machine does not run them for a second.
start_previous() {
    printf '[cluster]\nreplication_factor = 3\nwrite_quorum = 2\n%s\nrequest_timeout_ms = %d\nsecret = "upgrade"\n%s\n' \
        "${2:+read_quorum = $2}" "$REQUEST_TIMEOUT_MS" "$(node_tables "$4" "$NODES")" >"$1.toml"
    printf '[server]\n%s\n' "$3" >>"$1.toml"
    run_interruptible env RINGKV_BIN="$PREVIOUS_BIN" "$ROOT/scripts/start_cluster.sh" --config "$1.toml" --dir "$1"
}

# upgrade READ_QUORUM SERVER_SETTINGS [OPTION...]: upgrades a cluster and downgrades it again. The options are those of upgrade.py.
upgrade() {
    local dir=$TEMP/r$1
    start_on_free_ports "$NODES" start_previous "$dir" "$1" "$2"
    say "upgrading a cluster with R = $1 under load"
    run_interruptible timeout "$UPGRADE_SECONDS_MAX" python3 "$ROOT/scripts/upgrade.py" --dir "$dir" --earlier "$PREVIOUS_BIN" \
        --later "$BIN" --restart "$ROOT/scripts/start_cluster.sh" --read-quorum "$1" "${@:3}" \
        || die "the upgrade with R = $1 failed, see above"
    stop_servers_below "$TEMP"
}

# Upgrades a cluster that has the default R and downgrades it again, while BullMQ runs at each node.
upgrade_under_bullmq() {
    local dir=$TEMP/bullmq
    require_node_packages "$ROOT/scripts/bullmq"
    start_on_free_ports "$NODES" start_previous "$dir" '' ''
    say "upgrading a cluster under BullMQ"
    run_interruptible timeout "$UPGRADE_SECONDS_MAX" node "$ROOT/target/bullmq/faults.mjs" "$ROOT/scripts/start_cluster.sh" "$dir" \
        replace "$BIN" "$PREVIOUS_BIN" || die "the upgrade under BullMQ failed, see above"
    stop_servers_below "$TEMP"
}

# print_logs STATUS: prints the end of each log if something failed. clean_up calls it.
print_logs() {
    (($1)) || return 0
    tail -v -n 30 "$TEMP"/*/*.log 2>/dev/null || true
}

main() {
    read_options --build-only:BUILD_ONLY -- "$@"
    clean_up_at_exit
    require_tool git git
    require_tool python3 python3
    build_previous
    [[ -z $BUILD_ONLY ]] || return 0
    find_or_build_binary
    TEMP=$(mktemp -d)
    # Rules, cold values and a backup take time, so only one cluster has them. Its clients write about 12 MB.
    upgrade 1 '' --without-rules
    upgrade 2 $'maxmemory = "8mb"\ncold_bytes_max = "1gb"'
    upgrade_under_bullmq
}

main "$@"
