#!/usr/bin/env bash
# The gate: runs all checks that a change has to pass, locally and in CI. The stages are format, lints, documentation, every Rust test,
# the release build, the files of the Docker image (scripts/image.sh),
# the smoke test with redis-cli, redis-benchmark and redis-py (scripts/smoke.sh), the upgrade of a running cluster from
# the previous release (scripts/upgrade.sh), client libraries (scripts/clients.sh), BullMQ while nodes are killed (scripts/job_queue_faults.sh)
# and while nodes join and leave (scripts/job_queue_growth.sh), Celery, RQ and BullMQ while other nodes fail
# (scripts/job_queue_soak.sh), overload and long failures (scripts/trouble_bench.sh), the dashboard in a browser (scripts/dashboard.sh), and the budget of
# instructions per operation (scripts/budget.sh).
# Stops at the first stage that fails, and prints the command that goes on from there.
#
# Usage: scripts/test.sh [STAGE...] [--from STAGE] [--quick] [--list] [--help]
#
#   STAGE         run only these stages, in their usual order. Each builds what it needs.
#                 Naming tests runs node-tests and simulated-tests, too.
#   --from STAGE  run this stage and all that follow it
#   --quick       only format, lints and the Rust tests: no documentation, no release build, and none of the stages that need one. The
#                 random tests run a tenth of their seeds, and the tests of faults a quarter of their time.
#   --list        print the names of the stages that would run
#
# Besides the Rust toolchain the tests need gcc, make, redis-tools, redis-server, python3 with venv, node, npm, openssl, rclone, haproxy,
# chromium and valgrind. As root on Debian, the script installs missing tools. Elsewhere it names the first missing tool and fails before the
# first stage. redis-py is installed into target/venv, ioredis and node-redis into target/clients, BullMQ into target/bullmq, Celery and RQ into
# target/job_queues; the previous release is built once, in target/upgrade.
# The script can run from any directory, without standard input, and several times at once.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# Time limit of a stage, in case it hangs. Far above what a build from scratch takes on two cores.
STAGE_SECONDS_MAX=3000

# Without a backtrace, the message of a failed assertion is easier to find.
export RUST_BACKTRACE=0

share_test_build
# The unit tests compile the whole library a second time. Optimising that takes much longer than it saves.
UNIT_TESTS=(cargo test --locked --lib --config profile.dev.package.ringkv.opt-level=0)

# The tests of whole clusters in paused time. They read no real clock, so they may get their processor time whenever there is some.
SIMULATED_TESTS=(--test quorum --test simulation)
# Those of them that run the seeds of the simulation.
SEEDS_TESTS=_hold_under_random_

ALL_STAGES=(
    format lints script-lints docs unit-tests rdb-samples test-build tests node-tests doc-tests earlier-releases release-build
    image smoke upgrade clients job-queue workers growth trouble dashboard simulated-tests seeds budget
)
QUICK_STAGES=(format lints script-lints unit-tests rdb-samples test-build tests load-tests doc-tests simulated-tests)

QUICK='' FROM='' LIST='' STAGE=''
# The process of each stage that runs in the background.
declare -A BACKGROUND_PIDS
# The stages on the command line, and those that have still to pass.
NAMED=() PENDING=()
TIMES=()

# is_among WORD WORDS...: whether WORD is one of WORDS.
is_among() {
    local word
    for word in "${@:2}"; do [[ $word != "$1" ]] || return 0; done
    return 1
}

# is_pending NAME: whether that stage has still to run. A name that no list has would never run, so it is an error.
is_pending() {
    is_among "$1" "${ALL_STAGES[@]}" "${QUICK_STAGES[@]}" || die "the stage $1 is missing from the lists of stages"
    is_among "$1" "${PENDING[@]}"
}

parse_arguments() {
    local word previous='' options=()
    for word; do
        if [[ $word == -* || $previous == --from ]]; then options+=("$word"); else NAMED+=("$word"); fi
        previous=$word
    done
    read_options --quick:QUICK --list:LIST --from=FROM -- "${options[@]}"
}

# Sets PENDING to the stages that the command line asks for.
choose_stages() {
    local name first=$FROM known=("${ALL_STAGES[@]}")
    [[ -z $QUICK ]] || known=("${QUICK_STAGES[@]}")
    [[ -z $FROM || ${#NAMED[@]} == 0 ]] || usage_error "name stages or give --from, but not both"
    for name in "${NAMED[@]}" ${FROM:+"$FROM"}; do
        is_among "$name" "${known[@]}" || usage_error "there is no stage '$name'; the stages are: ${known[*]}"
    done
    if [[ -z $QUICK ]] && is_among tests "${NAMED[@]}"; then NAMED+=(node-tests simulated-tests); fi
    for name in "${known[@]}"; do
        [[ $name != "$first" ]] || first=''
        if [[ -z $first ]] && is_among "$name" "${NAMED[@]:-$name}"; then PENDING+=("$name"); fi
    done
}

# Prints the command that runs the present stage and those that are left.
command_to_go_on() {
    local rest="--from $STAGE"
    ((${#NAMED[@]} == 0)) || rest=${PENDING[*]}
    printf 'scripts/test.sh %s%s' "${QUICK:+--quick }" "$rest"
}

# stage NAME COMMAND...: prints a heading, runs COMMAND, and prints how long it took. Exits with an error if COMMAND fails.
# Does nothing unless the stage was asked for.
stage() {
    local status=0 begin=$SECONDS
    is_pending "$1" || return 0
    STAGE=$1
    shift
    printf '\n==== %s: %s\n' "$STAGE" "$*"
    run_interruptible timeout "$STAGE_SECONDS_MAX" "$@" || status=$?
    end_stage "$status" $((SECONDS - begin))
}

# end_stage STATUS TIME: notes how many seconds the present stage took. Exits with an error unless STATUS is 0.
end_stage() {
    TIMES+=("$(printf '%5d s  %s' "$2" "$STAGE")")
    if (($1 == 124)); then die "$STAGE took longer than $STAGE_SECONDS_MAX s and was ended. To go on: $(command_to_go_on)"; fi
    (($1 == 0)) || die "$STAGE failed (exit code $1), see above. To go on: $(command_to_go_on)"
    PENDING=("${PENDING[@]:1}")
    printf '==== %s: passed in %d s\n' "$STAGE" "$2"
}

# in_idle_time LOG COMMAND...: starts COMMAND in the background, where it gets only the processor time that the stages leave.
in_idle_time() {
    chrt --idle 0 timeout "$STAGE_SECONDS_MAX" "${@:2}" </dev/null &>"$1" &
}

require_components() {
    require_to_build
    cargo fmt --version >/dev/null 2>&1 || die "rustfmt is missing: rustup component add rustfmt"
    cargo clippy --version >/dev/null 2>&1 || die "clippy is missing: rustup component add clippy"
}

# Reads the test dumps of redis/librdb, which are not part of this repository.
test_rdb_samples() {
    is_pending rdb-samples || return 0
    export RINGKV_RDB_SAMPLES=${RINGKV_RDB_SAMPLES:-$ROOT/../shared/rdb}
    if [[ -d $RINGKV_RDB_SAMPLES ]]; then
        stage rdb-samples "${UNIT_TESTS[@]}" rdb::tests::files -- --ignored
    else
        TIMES+=('not run  rdb-samples: set RINGKV_RDB_SAMPLES to the directory test/dumps of redis/librdb')
        PENDING=("${PENDING[@]:1}")
    fi
}

check_style() {
    stage format cargo fmt --check
    stage lints cargo clippy --all-targets --locked -- -D warnings
    stage script-lints "$ROOT/scripts/lint.sh"
}

# The examples are not built: the lints have checked them, and tests/nodes/examples.rs runs those for users.
test_units_and_build() {
    stage unit-tests "${UNIT_TESTS[@]}"
    test_rdb_samples
    stage test-build cargo test --locked --test '*' --no-run
}

# start_background_tests NAME ARGUMENTS...: runs `cargo test` in idle time for the stage NAME. These tests must not read a real clock.
start_background_tests() {
    is_pending "$1" || return 0
    in_idle_time "$TEMP/$1.log" cargo test --locked "${@:2}"
    BACKGROUND_PIDS[$1]=$!
}

# await_background_tests NAME: the stage that waits for them and shows their result.
await_background_tests() {
    local status=0 begin=$SECONDS
    is_pending "$1" || return 0
    STAGE=$1
    printf '\n==== %s: they have been running in the background\n' "$STAGE"
    wait "${BACKGROUND_PIDS[$1]}" || status=$?
    cat "$TEMP/$1.log"
    end_stage "$status" $((SECONDS - begin))
}

# test_binaries_except WORD...: prints the options that choose all test binaries but the named ones, one on each line.
test_binaries_except() {
    local name
    while read -r name; do
        is_among "$name" "$@" || printf -- '--test=%s\n' "$name"
    done < <(sed -n '/^\[\[test\]\]/,/^$/s/^name = "\(.*\)"/\1/p' Cargo.toml)
}

run_quick_stages() {
    local others
    mapfile -t others < <(test_binaries_except "${SIMULATED_TESTS[@]}" under_load)
    export RINGKV_SIM_SEEDS=${RINGKV_SIM_SEEDS:-40} RINGKV_CONFORMANCE_SEEDS=${RINGKV_CONFORMANCE_SEEDS:-30}
    export RINGKV_FAULT_SECONDS=${RINGKV_FAULT_SECONDS:-15} RINGKV_SCHEDULE_SEEDS=${RINGKV_SCHEDULE_SEEDS:-6}
    check_style
    test_units_and_build
    start_background_tests simulated-tests "${SIMULATED_TESTS[@]}"
    # Most tests of real nodes spend much of their time waiting, so three of them can share a core.
    stage tests cargo test --locked "${others[@]}" -- --test-threads $((3 * $(nproc)))
    stage load-tests cargo test --locked --test under_load
    stage doc-tests cargo test --locked --doc
    await_background_tests simulated-tests
}

run_all_stages() {
    local others
    mapfile -t others < <(test_binaries_except "${SIMULATED_TESTS[@]}" nodes)
    if is_pending budget; then require_valgrind; fi
    if is_pending clients; then
        require_redis_py
        require_node_clients
        require_tool haproxy haproxy
    fi
    # The stage release-build waits for this build, and then runs the same command, which shows any error.
    if is_pending release-build; then in_idle_time /dev/null cargo build --release --locked; fi
    check_style
    stage docs env RUSTDOCFLAGS='-D warnings --cfg internal_docs' cargo doc --no-deps --locked
    test_units_and_build
    stage tests cargo test --locked "${others[@]}"
    # These tests spend much of their time waiting.
    stage node-tests cargo test --locked --test nodes -- --test-threads $((2 * $(nproc)))
    stage doc-tests cargo test --locked --doc
    stage earlier-releases "$ROOT/scripts/upgrade.sh" --build-only
    # Without this variable, each script brings the release build up to date itself.
    unset RINGKV_BIN
    if is_pending release-build; then
        stage release-build cargo build --release --locked
        RINGKV_BIN=$(release_binary)
        export RINGKV_BIN
    fi
    start_background_tests simulated-tests "${SIMULATED_TESTS[@]}" -- --skip "$SEEDS_TESTS"
    start_background_tests seeds --test simulation "$SEEDS_TESTS"
    stage image "$ROOT/scripts/image.sh"
    stage smoke "$ROOT/scripts/smoke.sh"
    stage upgrade "$ROOT/scripts/upgrade.sh"
    stage clients "$ROOT/scripts/clients.sh"
    stage job-queue "$ROOT/scripts/job_queue_faults.sh"
    stage workers "$ROOT/scripts/job_queue_soak.sh" --faults 6
    stage growth "$ROOT/scripts/job_queue_growth.sh"
    stage trouble "$ROOT/scripts/trouble_bench.sh" --size short
    stage dashboard "$ROOT/scripts/dashboard.sh"
    await_background_tests simulated-tests
    await_background_tests seeds
    # Nothing may run beside it: a node samples its commands by the clock, so a busy machine raises the counts.
    stage budget "$ROOT/scripts/budget.sh"
}

main() {
    parse_arguments "$@"
    choose_stages
    if [[ -n $LIST ]]; then
        printf '%s\n' "${PENDING[@]}"
        return
    fi
    clean_up_at_exit
    cd "$ROOT"
    require_components
    require_redis
    require_tool openssl openssl
    require_tool chrt util-linux
    require_tool rclone rclone
    TEMP=$(mktemp -d)
    if [[ -n $QUICK ]]; then run_quick_stages; else run_all_stages; fi
    if (($#)); then
        printf '\n==== these stages passed; the gate is scripts/test.sh without arguments\n'
    else
        printf '\n==== all stages passed\n'
    fi
    printf '%s\n' "${TIMES[@]}"
}

main "$@"
