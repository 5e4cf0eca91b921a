#!/usr/bin/env bash
# Runs the tests. With --quick it needs only Rust, a C compiler and make. Without arguments it is the gate, which a change has to pass,
# locally and in CI: its three jobs, one after the other. docs/internals/development.md describes them.
# Stops at the first stage that fails, and prints the command that goes on from there.
#
# Usage: scripts/test.sh [STAGE...] [--job JOB] [--from STAGE] [--quick] [--list] [--help]
#
#   STAGE         run only these stages, in their usual order. Each builds what it needs.
#                 Without --quick, naming tests runs node-tests, live-conformance, load-tests and simulated-tests, too.
#   --job JOB     run one job of the gate: source (lints and unit tests), debug (the build with assertions, and the simulation)
#                 or release (the release build with real clients)
#   --from STAGE  run this stage and all that follow it
#   --quick       run the unit tests of the ring and the codec, and test real nodes and clusters of the binary that
#                 scripts/start_cluster.sh has built. Builds that binary if it is missing or outdated, unless RINGKV_BIN names one.
#                 A test that needs a tool which the machine lacks is left out. All that is left out is listed at the end.
#   --list        print the names of the stages that would run
#
# The gate leaves out no test. Before its first stage, it names all tools that are missing, or installs them as root on Debian.
# Client libraries, newer servers and the previous release are installed or built once, in target.
# The script can run from any directory, without standard input, and several times at once.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"
# shellcheck source=scripts/gate_tools.sh
source "$ROOT/scripts/gate_tools.sh"

# Time limit of a stage, in case it hangs. Far above what a build from scratch takes on two cores.
STAGE_SECONDS_MAX=3000

# Without a backtrace, the message of a failed assertion is easier to find.
export RUST_BACKTRACE=0
# Property tests draw the same cases in each run of the gate. A plain `cargo test` draws fresh ones.
export PROPTEST_RNG_SEED=${PROPTEST_RNG_SEED:-1}

UNIT_TESTS=(env RUSTC_WRAPPER="$ROOT/scripts/rustc_unit_tests.sh" cargo test --locked --lib)
# These two packages need neither the server nor its optimised dependencies.
QUICK_TESTS=(cargo test --locked --profile quick --package ringkv-node-tests --package ringkv-base)

# The test binaries that have stages of their own.
LONG_TESTS=(under_load quorum simulation memory overlap_model)
# The stage quick runs all tests of real nodes. These long ones, mostly of tools and deployments, get no second run with assertions.
RELEASE_ONLY_TESTS=({transfer,persistence::cold,pods,chart,process_environment,status,clients}::)
# These get theirs beside the live servers.
LIVE_TESTS=(conformance::{a_single_node,names_that_rules,newer})
# Tests of real nodes spend much of their time waiting, so two can share a core. The maximum bounds the memory of their clusters.
NODE_TEST_THREADS=$(($(nproc) < 6 ? 2 * $(nproc) : 12))

JOBS=(source debug release)
# The stages of the gate in their order, each with its job. The stage quick runs this script with --quick. The simulation runs in the
# background, so the whole gate awaits it as late as it can.
GATE=(
    source:{format,lints,fuzz-lock,script-lints,docs,unit-tests,rdb-samples,doc-tests}
    debug:{test-build,tests,node-tests,live-conformance,tagged-tests,long-test-build,cold-tests,load-tests}
    release:{previous-release,release-build,quick,image,smoke,manual,upgrade,clients}
    release:{job-queue,workers,growth,rules,backlog,trouble,dashboard}
    debug:{simulated-tests,seeds}
    release:budget
)
ALL_STAGES=("${GATE[@]#*:}")
# With --quick, these stages have smaller forms.
QUICK_STAGES=(test-build tests node-tests)

QUICK='' JOB='' FROM='' LIST='' STAGE=''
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
    is_among "$1" "${ALL_STAGES[@]}" || die "the stage $1 is missing from the lists of stages"
    is_among "$1" "${PENDING[@]}"
}

parse_arguments() {
    local word previous='' options=()
    for word; do
        if [[ $word == -* || $previous == --from || $previous == --job ]]; then options+=("$word"); else NAMED+=("$word"); fi
        previous=$word
    done
    read_options --quick:QUICK --list:LIST --job=JOB --from=FROM -- "${options[@]}"
}

# Sets PENDING to the stages that the command line asks for.
choose_stages() {
    local name first=$FROM
    [[ -z $FROM || ${#NAMED[@]} == 0 ]] || usage_error "name stages or give --from, but not both"
    if [[ -n $JOB ]]; then
        is_among "$JOB" "${JOBS[@]}" || usage_error "there is no job '$JOB'; the jobs are: ${JOBS[*]}"
        [[ -z $QUICK && ${#NAMED[@]} == 0 ]] || usage_error "--job goes with neither --quick nor the names of stages"
        [[ -z $FROM ]] || is_among "$JOB:$FROM" "${GATE[@]}" || usage_error "the job $JOB has no stage '$FROM'"
    fi
    for name in "${NAMED[@]}" ${FROM:+"$FROM"}; do
        is_among "$name" "${ALL_STAGES[@]}" || usage_error "there is no stage '$name'; the stages are: ${ALL_STAGES[*]}"
    done
    if [[ -z $QUICK ]] && is_among tests "${NAMED[@]}"; then NAMED+=(node-tests live-conformance load-tests simulated-tests); fi
    for name in "${ALL_STAGES[@]}"; do
        [[ $name != "$first" ]] || first=''
        if [[ -n $first ]] || ! is_among "$name" "${NAMED[@]:-$name}"; then continue; fi
        if [[ -n $QUICK ]] && ! is_among "$name" "${QUICK_STAGES[@]}" "${NAMED[@]}" "$FROM"; then continue; fi
        if [[ -n $JOB ]] && ! is_among "$JOB:$name" "${GATE[@]}"; then continue; fi
        PENDING+=("$name")
    done
}

# Prints the command that runs the present stage and those that are left.
command_to_go_on() {
    local rest="--from $STAGE"
    ((${#NAMED[@]} == 0)) || rest=${PENDING[*]}
    printf 'scripts/test.sh %s%s' "${QUICK:+--quick }${JOB:+--job $JOB }" "$rest"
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
    done < <(sed -n '/^\[\[test\]\]/,/^$/s/^name = "\(.*\)"/\1/p' Cargo.toml tests/Cargo.toml)
}

run_source_stages() {
    stage format cargo fmt --all --check
    # The targets include the examples, the load generators and fuzz/src.
    stage lints cargo clippy --all-targets --locked -- -D warnings
    stage fuzz-lock cargo fetch --locked --quiet --manifest-path fuzz/Cargo.toml --target host-tuple
    stage script-lints "$ROOT/scripts/lint.sh"
    stage docs env RUSTDOCFLAGS='-D warnings --cfg internal_docs' cargo doc --no-deps --locked
    stage unit-tests "${UNIT_TESTS[@]}"
    test_rdb_samples
    stage doc-tests cargo test --locked --doc
}

run_quick_stages() {
    if is_pending node-tests; then find_or_build_binary; fi
    stage test-build "${QUICK_TESTS[@]}" --lib --test nodes --no-run
    stage tests "${QUICK_TESTS[@]}" --lib -- ring:: codec::
    stage node-tests env RINGKV_BIN="${BIN:-}" "${QUICK_TESTS[@]}" --test nodes -- --test-threads "$NODE_TEST_THREADS"
}

run_debug_stages() {
    local others
    # Without this variable, the tests of real nodes start the build with assertions, and each script brings the release build up to date.
    unset RINGKV_BIN
    mapfile -t others < <(test_binaries_except nodes "${LONG_TESTS[@]}")
    stage test-build cargo test --locked "${others[@]}" --test=nodes --no-run
    stage tests cargo test --locked "${others[@]}"
    stage node-tests cargo test --locked --test nodes -- --test-threads "$NODE_TEST_THREADS" "${RELEASE_ONLY_TESTS[@]/#/--skip=}" \
        "${LIVE_TESTS[@]/#/--skip=}"
    # Clusters have matched the recorded cases. A single node matches both those and the live server, so clusters need no second run.
    stage live-conformance env RINGKV_REFERENCE="${RINGKV_REFERENCE:-live}" cargo test --locked --test nodes conformance:: -- \
        --skip a_cluster_answers_as_redis --skip more_nodes_than_replicas --test-threads "$NODE_TEST_THREADS"
    stage tagged-tests env RINGKV_TEST_HASH_TAGS=1 cargo test --locked --test nodes -- --test-threads "$NODE_TEST_THREADS" \
        security::users transfer::{continuous,indexes,scheduled} scan_and_wait message_order
    stage long-test-build cargo test --locked "${LONG_TESTS[@]/#/--test=}" --no-run
    stage cold-tests env RINGKV_TEST_COLD=1 RINGKV_SIM_SEEDS=20 RINGKV_SCHEDULE_SEEDS=4 cargo test --locked --test nodes --test simulation -- \
        as_redis_in_resp2 more_nodes_than_replicas_answer promises_hold small_histories_hold
    stage load-tests cargo test --locked --test under_load
}

run_release_stages() {
    stage previous-release "$ROOT/scripts/upgrade.sh" --build-only
    # The last steps of the release build leave a core free.
    if is_pending quick; then in_idle_time /dev/null "${QUICK_TESTS[@]}" --lib --test nodes --no-run; fi
    if is_pending release-build; then
        stage release-build cargo build --release --locked
        RINGKV_BIN=$(release_binary)
        export RINGKV_BIN
    fi
    # The tests of memory allocate gigabytes in all, which takes less time with huge pages that stay with the allocator.
    _RJEM_MALLOC_CONF=thp:always,oversize_threshold:0 \
        start_background_tests simulated-tests --test={quorum,simulation,memory,overlap_model} -- --skip "$SEARCH_TESTS"
    start_background_tests seeds --test simulation "$SEARCH_TESTS"
    stage quick env -u RINGKV_BIN "$ROOT/scripts/test.sh" --quick
    stage image "$ROOT/scripts/image.sh"
    stage smoke "$ROOT/scripts/smoke.sh"
    stage manual "$ROOT/scripts/manual.sh"
    stage upgrade "$ROOT/scripts/upgrade.sh"
    stage clients "$ROOT/scripts/clients.sh"
    stage job-queue "$ROOT/scripts/job_queue_faults.sh"
    stage workers "$ROOT/scripts/job_queue_soak.sh" --faults 6
    stage growth "$ROOT/scripts/job_queue_growth.sh"
    stage rules "$ROOT/scripts/job_queue_soak.sh" --growth
    stage backlog "$ROOT/scripts/job_queue_backlog.sh"
    stage trouble "$ROOT/scripts/trouble_bench.sh" --size short
    stage dashboard "$ROOT/scripts/dashboard.sh"
    await_background_tests simulated-tests
    await_background_tests seeds
    # Nothing may run beside it: a node samples its commands by the clock, so a busy machine raises the counts.
    stage budget "$ROOT/scripts/budget.sh"
}

# Lists the tests that have left themselves out, and what only the gate runs.
print_left_out() {
    if [[ -s $RINGKV_LEFT_OUT ]]; then
        printf '\n==== %d tests were left out, because this machine lacks what they need:\n' "$(wc -l <"$RINGKV_LEFT_OUT")"
        sort "$RINGKV_LEFT_OUT"
    fi
    printf '\n==== --quick leaves out the other unit tests, the simulated clusters, the tests under load, and the assertions in the server.\n'
    printf 'The gate has them all. scripts/test.sh STAGE runs one of its stages:\n'
    fold -s -w 100 <<<"${ALL_STAGES[*]}"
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
    # The stage release-build waits for this build, and then runs the same command, which shows any error.
    if is_pending release-build && find_cargo; then in_idle_time /dev/null cargo build --release --locked; fi
    if [[ -n $QUICK ]]; then require_to_build; else require_tools_of "${PENDING[@]}"; fi
    warn_of_little_memory
    TEMP=$(mktemp -d)
    export RINGKV_LEFT_OUT=$TEMP/left-out
    if is_pending clients; then
        require_redis_py
        require_node_clients
    fi
    run_source_stages
    if [[ -n $QUICK ]]; then run_quick_stages; fi
    run_debug_stages
    run_release_stages
    if [[ -n $QUICK ]]; then print_left_out; fi
    if (($#)); then
        printf '\n==== these stages passed; the gate is scripts/test.sh without arguments\n'
    else
        printf '\n==== all stages passed\n'
    fi
    printf '%s\n' "${TIMES[@]}"
}

main "$@"
