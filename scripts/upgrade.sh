#!/usr/bin/env bash
# Upgrades a running cluster of an earlier release node by node and then downgrades it again, while clients use it. Fails if a write
# is lost, a deleted value comes back, a counter is wrong, or a request fails at a node that does not restart.
# That is done with R = 1 and with R = 2.
#
# A cluster of a release before 0.5.0 goes through each release in between, in both directions, and before 0.3.0 only with R = 2:
# scripts/upgrade.sh 58a3128 6f0afff 45f40c1e 2d01f1a5 437431cc
# While a node before 0.3.0 is left, an update that the restarting node carries out may end INDETERMINATE at the other nodes.
#
# From 6f0afff on, the nodes have directories, and the clients also use collections, transactions, scripts and blocking
# commands. In the end all nodes are stopped, and each of the two releases must open the directories that the other has left.
# From 0.2.0 on, the clients also load and call functions, and write hash fields that expire.
# From 0.4.0 on, they also write documents, and search for them in an index.
# From 0.5.0 on, the cluster with R = 2 has rules for hash tags and cold values. The tool of the earlier release runs a continuous backup
# all the time, and the later release restores two of its moments.
# A third cluster of such a release is upgraded and downgraded under the real BullMQ (scripts/bullmq/faults.mjs), which needs Node.js.
#
# While a node of 58a3128 is left, updates may fail in two ways: with INDETERMINATE, or reverted because another proposer
# updated the same key. The script prints how often that happened.
#
# Usage: scripts/upgrade.sh [COMMIT...] [--build-only] [--help]
#
#   COMMIT        the earlier release, as a git revision (default: ab645f18, and the newest tag before this commit)
#   --build-only  only build the earlier releases
#   --help        this text
#
# Environment: RINGKV_BIN names the binary to upgrade to (default: the release build).
#
# The earlier release is built once, without optimisation of its own code, and kept in target/upgrade.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# The first release with directories, collections, transactions and scripts.
RELEASE_0_1_WITH_DISK=6f0afff
# 0.2.0, the first release with functions and hash fields that expire.
RELEASE_0_2=45f40c1e
# 0.3.0, the first release with a ledger, by which a restart causes no error at other nodes.
RELEASE_0_3=2d01f1a5
# 0.4.0, the first release with documents and indexes.
RELEASE_0_4=437431cc
# 0.5.0, the first release with rules for hash tags, cold values and a continuous backup.
RELEASE_0_5=ab645f18
# The releases that a running cluster cannot skip, oldest first. This release talks only to the last one.
REQUIRED_RELEASES=("$RELEASE_0_2" "$RELEASE_0_3" "$RELEASE_0_4" "$RELEASE_0_5")
PREVIOUS_RELEASE=${REQUIRED_RELEASES[-1]}
NODES=3
REQUEST_TIMEOUT_MS=3000
# Time limit for the upgrade and downgrade of one cluster.
UPGRADE_SECONDS_MAX=600

COMMITS=() BUILD_ONLY=''
# The binary of the earlier release that is tested now.
EARLIER=''
# The options of upgrade.py that describe it, and the releases that its clusters go through.
CHAIN=()

parse_arguments() {
    while [[ -n ${1:-} && $1 != -* ]]; do
        COMMITS+=("$1")
        shift
    done
    read_options --build-only:BUILD_ONLY -- "$@"
}

# Sets the default COMMITS: the previous release, and the newest tag before this commit if there is one.
choose_commits() {
    local tag
    ((${#COMMITS[@]})) && return
    COMMITS=("$PREVIOUS_RELEASE")
    if tag=$(git -C "$ROOT" describe --tags --abbrev=0 'HEAD^' 2>/dev/null); then COMMITS+=("$tag"); fi
}

# full_name COMMIT: prints the commit's full hash. Fails in a shallow clone, which CI makes by default, as the commit is missing there.
full_name() {
    git -C "$ROOT" rev-parse --quiet --verify "$1^{commit}" \
        || die "commit $1 is not in this clone, so there is no earlier release to upgrade from. Fetch the whole history with" \
            "'git fetch --unshallow --tags'; in CI let the checkout do it (fetch-depth: 0)"
}

# build_earlier COMMIT: sets EARLIER to the binary of COMMIT, and builds it if it is missing. A lock keeps concurrent runs from building
# at the same time.
build_earlier() {
    local commit dir=$ROOT/target/upgrade begin=$SECONDS package settings=()
    commit=$(full_name "$1")
    EARLIER=$dir/ringkv-$commit
    mkdir -p "$dir"
    exec 6>"$dir/lock"
    flock -w 1800 6 || die "waited 30 minutes for $dir/lock"
    if [[ ! -x $EARLIER ]]; then
        require_to_build
        say "building $1 in $dir, once"
        rm -rf "$dir/source"
        mkdir "$dir/source"
        # With the commit's own time on its files, cargo could take the build of another commit for up to date.
        # Its .cargo only tunes the allocator, which would then be built again, for it and for the tests.
        git -C "$ROOT" archive "$commit" | tar -x --touch --exclude=.cargo -C "$dir/source"
        # These settings also keep its crates apart from those of this checkout, which may have the same names and versions.
        while read -r package; do
            settings+=("--config=profile.dev.package.$package."{debug,debug-assertions,overflow-checks,incremental}"=false")
            settings+=("--config=profile.dev.package.$package.opt-level=0")
        done < <(sed -n 's/^name = "\(ringkv.*\)"/\1/p' "$dir/source/Cargo.lock")
        # The profile and the build directory are those of the tests, so the dependencies that they have in common are built once.
        run_interruptible env -C "$dir/source" CARGO_BUILD_BUILD_DIR="$(target_directory)" \
            CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=2 \
            cargo build --locked --bin ringkv --target-dir "$dir/build" --config 'profile.dev.lto="off"' \
            "${settings[@]}" 6>&- || die "$1 could not be built, see above"
        cp "$dir/build/debug/ringkv" "$EARLIER.new"
        mv "$EARLIER.new" "$EARLIER"
        rm -rf "$dir/source"
        say "built $1 in $((SECONDS - begin)) s"
    fi
    exec 6>&-
}

# has_release COMMIT RELEASE: whether COMMIT is RELEASE or a later one.
has_release() {
    git -C "$ROOT" merge-base --is-ancestor "$2" "$1"
}

# build_chain COMMIT: sets EARLIER and CHAIN for an upgrade from COMMIT.
build_chain() {
    local commit release
    commit=$(full_name "$1")
    CHAIN=()
    has_release "$commit" "$RELEASE_0_4" || CHAIN=(--without-documents)
    has_release "$commit" "$RELEASE_0_2" || CHAIN=(--without-functions)
    has_release "$commit" "$RELEASE_0_1_WITH_DISK" || CHAIN=(--strings-only)
    for release in "${REQUIRED_RELEASES[@]}"; do
        has_release "$commit" "$release" && continue
        build_earlier "$release"
        CHAIN+=(--through "$EARLIER")
        has_release "$release" "$RELEASE_0_3" || CHAIN+=(--without-ledger "$EARLIER")
    done
    build_earlier "$1"
    has_release "$commit" "$RELEASE_0_3" || CHAIN+=(--without-ledger "$EARLIER")
}

# uses_rules COMMIT READ_QUORUM: whether that cluster has rules, cold values and a continuous backup. They take time, so only one of the two does.
uses_rules() {
    (($2 == 2)) && has_release "$1" "$RELEASE_0_5"
}

# start_earlier COMMIT DIR READ_QUORUM BASE_PORT: starts a cluster of the earlier release. The long request timeout keeps nodes from being
# considered dead when a busy machine does not run them for a second.
start_earlier() {
    printf '[cluster]\nreplication_factor = 3\nwrite_quorum = 2\nread_quorum = %d\nrequest_timeout_ms = %d\nsecret = "upgrade"\n%s\n' \
        "$3" "$REQUEST_TIMEOUT_MS" "$(node_tables "$4" "$NODES")" >"$2.toml"
    # The clients write about 12 MB.
    if uses_rules "$1" "$3"; then printf '[server]\nmaxmemory = "8mb"\ncold_bytes_max = "1gb"\n' >>"$2.toml"; fi
    run_interruptible env RINGKV_BIN="$EARLIER" "$ROOT/scripts/start_cluster.sh" --config "$2.toml" --dir "$2"
}

# upgrade COMMIT READ_QUORUM: upgrades a cluster of COMMIT and downgrades it again.
upgrade() {
    local dir=$TEMP/${1//\//_}-r$2 options=("${CHAIN[@]}")
    uses_rules "$1" "$2" || options+=(--without-rules)
    start_on_free_ports "$NODES" start_earlier "$1" "$dir" "$2"
    say "upgrading a cluster of $1 with R = $2 under load"
    run_interruptible timeout "$UPGRADE_SECONDS_MAX" python3 "$ROOT/scripts/upgrade.py" --dir "$dir" --earlier "$EARLIER" --later "$BIN" \
        --restart "$ROOT/scripts/start_cluster.sh" --read-quorum "$2" "${options[@]}" \
        || die "the upgrade from $1 with R = $2 failed, see above"
    stop_servers_below "$TEMP"
}

# upgrade_under_bullmq COMMIT: does the same with a cluster that has the default R, while BullMQ runs at each node.
upgrade_under_bullmq() {
    local dir=$TEMP/${1//\//_}-bullmq
    require_node_packages "$ROOT/scripts/bullmq"
    start_on_free_ports "$NODES" start_earlier "$1" "$dir" 1
    say "upgrading a cluster of $1 under BullMQ"
    run_interruptible timeout "$UPGRADE_SECONDS_MAX" node "$ROOT/target/bullmq/faults.mjs" "$ROOT/scripts/start_cluster.sh" "$dir" \
        replace "$BIN" "$EARLIER" || die "the upgrade from $1 under BullMQ failed, see above"
    stop_servers_below "$TEMP"
}

# print_logs STATUS: prints the end of each log if something failed. clean_up calls it.
print_logs() {
    (($1)) || return 0
    tail -v -n 30 "$TEMP"/*/*.log 2>/dev/null || true
}

main() {
    local commit
    parse_arguments "$@"
    clean_up_at_exit
    require_tool git git
    require_tool python3 python3
    choose_commits
    if [[ -n $BUILD_ONLY ]]; then
        for commit in "${COMMITS[@]}"; do build_chain "$commit"; done
        return
    fi
    find_or_build_binary
    TEMP=$(mktemp -d)
    for commit in "${COMMITS[@]}"; do
        build_chain "$commit"
        # Only since 0.3.0 does a node with R = 1 promise to show what it has acknowledged.
        if has_release "$commit" "$RELEASE_0_3"; then upgrade "$commit" 1; fi
        upgrade "$commit" 2
        if has_release "$commit" "$RELEASE_0_5"; then upgrade_under_bullmq "$commit"; fi
    done
}

main "$@"
