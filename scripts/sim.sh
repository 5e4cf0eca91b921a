#!/usr/bin/env bash
# Runs every search of the simulation with many seeds, in the build of `cargo test`. Most searches use all cores.
#
# Usage: scripts/sim.sh [SEEDS] [FIRST_SEED]
#        scripts/sim.sh --minutes MINUTES [--first SEED] [--only WORD]
#
#   SEEDS              run so many seeds of each search (default: 5000), from FIRST_SEED on (default: 0). The searches of power
#                      cuts, of combinations and of overlapping intents get fewer, since one of their seeds uses several clusters.
#   --minutes MINUTES  share this time equally among the searches. The build does not count. Each search gets at least one seed
#                      for each core, and a seed that has begun runs to its end, so a run can take a few minutes longer.
#   --first SEED       begin with this seed (default: a random one, so that each run tries fresh seeds)
#   --only WORD        run only the searches that have this word in their names, such as combinations
#
# If a seed fails, prints it with its complete event log and the command that replays it. The other searches still run, and the
# script then exits with 1.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

# A batch has at most so many times the seeds that have run, because the time of a few seeds predicts little.
BATCH_GROWTH_MAX=4
# It prints which pairs of features some seeds of the search of combinations have.
PAIRS_TEST=combinations::coverage::a_thousand_seeds_have_every_pair_of_features

MINUTES='' FIRST='' ONLY='' SEEDS=5000
# The test binary of the simulation, and the names of its searches.
SIMULATION='' SEARCHES=()

parse_arguments() {
    local number
    if [[ ${1:-} == -* ]]; then
        read_options --minutes=MINUTES --first=FIRST --only=ONLY -- "$@"
        require_number --minutes "$MINUTES" 1 100000
        FIRST=${FIRST:-$((RANDOM << 15 | RANDOM))}
    else
        (($# <= 2)) || usage_error "give either a number of seeds or --minutes; see --help"
        SEEDS=${1:-$SEEDS}
        FIRST=${2:-0}
    fi
    for number in "$SEEDS" "$FIRST"; do
        [[ $number =~ ^[0-9]{1,18}$ ]] || usage_error "'$number' is not a whole number of up to 18 digits"
    done
    SEEDS=$((10#$SEEDS))
    FIRST=$((10#$FIRST))
}

# Builds once, so that an edit during the run changes nothing.
build_simulation() {
    local built
    require_to_build
    run_interruptible cargo test --locked --test simulation --no-run --message-format json-render-diagnostics >"$TEMP/build" \
        || die "the build failed, see above"
    built=$(sed -n '/"name":"simulation"/s/.*"executable":"\([^"]*\)".*/\1/p' "$TEMP/build")
    SIMULATION=$TEMP/simulation
    cp "$built" "$SIMULATION"
    mapfile -t SEARCHES < <("$SIMULATION" --list "$SEARCH_TESTS" | sed -n 's/: test$//p' | grep -F -- "$ONLY")
    ((${#SEARCHES[@]})) || die "no test of the simulation has '$SEARCH_TESTS'${ONLY:+ and \'$ONLY\'} in its name"
}

# run_seeds SEARCH FIRST COUNT
run_seeds() {
    run_interruptible env -u RINGKV_SIM_SEED RUST_BACKTRACE=0 RINGKV_SIM_FIRST="$2" \
        RINGKV_SIM_SEEDS="$3" RINGKV_SEARCH_SEEDS="$3" RINGKV_SCHEDULE_SEEDS="$3" "$SIMULATION" --quiet --exact "$1"
}

# run_by_count SEARCH
run_by_count() {
    local divisor=1
    case $1 in
        *_combinations) divisor=10 ;;
        *_overlaps) divisor=13 ;;
        *_power_cuts) divisor=30 ;;
        *_overlaps_on_slow_links) divisor=100 ;;
    esac
    say "sim.sh: $1"
    run_seeds "$1" "$FIRST" $(((SEEDS + divisor - 1) / divisor))
}

# run_for SEARCH SECONDS: runs batches of seeds, each as large as seems to fit into the time that is left.
run_for() {
    local begin=$SECONDS passed=0 cores batch elapsed
    cores=$(nproc)
    batch=$cores
    while ((batch >= cores)); do
        if ! run_seeds "$1" $((FIRST + passed)) "$batch" &>"$TEMP/batch"; then
            cat "$TEMP/batch"
            return 1
        fi
        passed=$((passed + batch))
        elapsed=$((SECONDS - begin))
        batch=$((passed * ($2 - elapsed) / (elapsed + 1)))
        if ((batch > passed * BATCH_GROWTH_MAX)); then batch=$((passed * BATCH_GROWTH_MAX)); fi
    done
    say "sim.sh: $1: $passed seeds hold, in $elapsed s"
    # Seeds with given features draw none.
    if [[ $1 == *_combinations && -z ${RINGKV_SIM_FEATURES:-} ]]; then
        run_seeds "$PAIRS_TEST" "$FIRST" "$passed" 2>&1 | grep -o 'these seeds cover.*'
    fi
}

main() {
    local search deadline searches_left failed=()
    parse_arguments "$@"
    clean_up_at_exit
    cd "$ROOT"
    # Other temporary directories may forbid programs.
    mkdir -p target
    TEMP=$(mktemp -d "$ROOT/target/sim.XXXXXX")
    build_simulation
    searches_left=${#SEARCHES[@]}
    deadline=$((SECONDS + ${MINUTES:-0} * 60))
    say "sim.sh: $searches_left searches, from seed $FIRST on"
    for search in "${SEARCHES[@]}"; do
        if [[ -n $MINUTES ]]; then
            run_for "$search" $(((deadline - SECONDS) / searches_left)) || failed+=("$search")
        else
            run_by_count "$search" || failed+=("$search")
        fi
        searches_left=$((searches_left - 1))
    done
    ((${#failed[@]} == 0)) || die "these searches have failed, see above: ${failed[*]}"
    say "sim.sh: all seeds hold"
}

main "$@"
