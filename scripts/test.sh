#!/usr/bin/env bash
# The gate: runs all checks that a change has to pass, locally and in CI. The stages are format, lints, documentation, every Rust test,
# the release build, the smoke test with redis-cli, redis-benchmark and redis-py (scripts/smoke.sh), upgrades of running clusters from
# earlier releases (scripts/upgrade.sh), client libraries (scripts/clients.sh), BullMQ while nodes are killed (scripts/job_queue_faults.sh)
# and while nodes join and leave (scripts/job_queue_growth.sh), the dashboard in a browser (scripts/dashboard.sh), and the budget of
# instructions per operation (scripts/budget.sh).
# Stops at the first stage that fails.
#
# Usage: scripts/test.sh [--quick] [--help]
#
#   --quick  only format, lints and the Rust tests: no documentation, no release build, and none of the stages that need one
#
# Besides the Rust toolchain the tests need gcc, make, redis-tools, redis-server, python3 with venv, node, npm, openssl, haproxy,
# chromium and valgrind. As root on Debian, the script installs missing tools. Elsewhere it names the first missing tool and fails before the
# first stage. redis-py is installed into target/venv, ioredis and node-redis into target/clients, BullMQ into target/bullmq; earlier releases
# are built once, in target/upgrade. The script can run from any directory, without standard input, and several times at once.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# Time limit of a stage, in case it hangs. Far above what a build from scratch takes on two cores.
STAGE_SECONDS_MAX=3000

# Without a backtrace, the message of a failed assertion is easier to find.
export RUST_BACKTRACE=0

QUICK='' STAGE=''
TIMES=()

# stage NAME COMMAND...: prints a heading, runs COMMAND, and prints how long it took. Exits with an error if COMMAND fails.
stage() {
    local status=0 begin=$SECONDS
    STAGE=$1
    shift
    printf '\n==== %s: %s\n' "$STAGE" "$*"
    run_interruptible timeout "$STAGE_SECONDS_MAX" "$@" || status=$?
    TIMES+=("$(printf '%5d s  %s' $((SECONDS - begin)) "$STAGE")")
    if ((status == 124)); then die "$STAGE took longer than $STAGE_SECONDS_MAX s and was ended"; fi
    ((status == 0)) || die "$STAGE failed (exit code $status), see above"
    printf '==== %s: passed in %d s\n' "$STAGE" $((SECONDS - begin))
}

require_components() {
    require_to_build
    cargo fmt --version >/dev/null 2>&1 || die "rustfmt is missing: rustup component add rustfmt"
    cargo clippy --version >/dev/null 2>&1 || die "clippy is missing: rustup component add clippy"
}

# Reads the test dumps of redis/librdb, which are not part of this repository.
test_rdb_samples() {
    export RINGKV_RDB_SAMPLES=${RINGKV_RDB_SAMPLES:-$ROOT/../shared/rdb}
    if [[ -d $RINGKV_RDB_SAMPLES ]]; then
        stage 'RDB samples' cargo test --locked --lib rdb::tests::files -- --ignored
    else
        TIMES+=('not run  RDB samples: set RINGKV_RDB_SAMPLES to the directory test/dumps of redis/librdb')
    fi
}

check_style() {
    stage format cargo fmt --check
    stage lints cargo clippy --all-targets --locked -- -D warnings
    stage 'lints of scripts' "$ROOT/scripts/lint.sh"
}

run_rust_tests() {
    stage 'test build' cargo test --locked --no-run
    stage tests cargo test --locked
    test_rdb_samples
}

# Begins the release build in the background, where it gets only the processor time that the other stages leave. Its output is not
# needed: the stage 'release build' waits for it, and then runs the same command, which shows any error.
start_release_build() {
    chrt --idle 0 timeout "$STAGE_SECONDS_MAX" cargo build --release --locked </dev/null &>/dev/null &
}

run_quick_stages() {
    check_style
    run_rust_tests
    printf '\n==== the quick stages passed; the gate is scripts/test.sh without --quick\n'
}

run_all_stages() {
    require_valgrind
    require_redis_py
    require_node_clients
    require_tool haproxy haproxy
    require_tool chrt util-linux
    start_release_build
    check_style
    stage documentation env RUSTDOCFLAGS='-D warnings' cargo doc --no-deps --locked
    run_rust_tests
    stage 'earlier releases' "$ROOT/scripts/upgrade.sh" --build-only
    stage 'release build' cargo build --release --locked
    RINGKV_BIN=$(release_binary)
    export RINGKV_BIN
    stage smoke "$ROOT/scripts/smoke.sh"
    stage upgrade "$ROOT/scripts/upgrade.sh"
    stage clients "$ROOT/scripts/clients.sh"
    stage 'job queue' "$ROOT/scripts/job_queue_faults.sh"
    stage growth "$ROOT/scripts/job_queue_growth.sh"
    stage dashboard "$ROOT/scripts/dashboard.sh"
    stage budget "$ROOT/scripts/budget.sh"
    printf '\n==== all stages passed\n'
}

main() {
    read_options --quick:QUICK -- "$@"
    clean_up_at_exit
    cd "$ROOT"
    require_components
    require_redis
    require_tool openssl openssl
    if [[ -n $QUICK ]]; then run_quick_stages; else run_all_stages; fi
    printf '%s\n' "${TIMES[@]}"
}

main "$@"
