#!/usr/bin/env bash
# Feeds random inputs to the parsers that clients and files reach, one target after the other. It is not part of the gate.
#
# Usage: scripts/fuzz.sh [--seconds N] [--targets NAME,...] [--replay FILE]
#
#   --seconds N         how long each target runs (default: 600)
#   --targets NAME,...  of script, rdb, resp, redis_conf, json, search and disk (default: all); each is described in fuzz/src/NAME.rs
#   --replay FILE       only run this input, such as one that has failed
#   --help              this text
#
# Prints the executions of each target. If one fails, prints its report, keeps its input in fuzz/artifacts/NAME, goes on with the next,
# and exits with 1. A run begins with fuzz/seeds/NAME and with what earlier runs have left in fuzz/corpus/NAME.
#
# Needs a C++ compiler for libFuzzer. Installs cargo-fuzz if it is missing. The stable toolchain is enough, since no sanitizer is used.
# Environment: CARGO names the cargo to use.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

SECONDS_EACH=600
TARGETS=script,rdb,resp,redis_conf,json,search,disk
REPLAY=''
CARGO=${CARGO:-cargo}
# An input fails if it runs or allocates without bounds. The targets themselves check tighter limits.
LIMITS=(-max_len=8192 -timeout=120 -rss_limit_mb=2048)

# fuzz TARGET: runs one target, and fails if it finds something.
fuzz() {
    local target=$1 log=fuzz/artifacts/$1.log
    mkdir -p "fuzz/corpus/$target" "fuzz/artifacts/$target"
    if run_interruptible "$BUILT/$target" "${LIMITS[@]}" -max_total_time="$SECONDS_EACH" -dict="fuzz/dictionaries/$target.txt" \
        -artifact_prefix="fuzz/artifacts/$target/" "fuzz/corpus/$target" "fuzz/seeds/$target" &>"$log"; then
        say "fuzz.sh: $target: $(grep '^Done ' "$log")"
    else
        tail -n 60 "$log"
        say "fuzz.sh: $target has failed; see $log"
        return 1
    fi
}

main() {
    local targets target host status=0
    read_options --seconds=SECONDS_EACH --targets=TARGETS --replay=REPLAY -- "$@"
    require_number --seconds "$SECONDS_EACH" 1 864000
    [[ -z $REPLAY ]] || REPLAY=$(realpath -e -- "$REPLAY") || usage_error "--replay needs a file"
    cd "$ROOT"
    IFS=, read -ra targets <<<"$TARGETS"
    ((${#targets[@]})) || usage_error "--targets needs a name"
    for target in "${targets[@]}"; do
        [[ -f fuzz/targets/$target.rs ]] || usage_error "there is no target '$target'"
    done
    require_to_build
    require_tool c++ g++
    clean_up_at_exit
    "$CARGO" fuzz --version &>/dev/null || "$CARGO" install cargo-fuzz --locked
    host=$("$CARGO" --version --verbose | sed -n 's/^host: //p')
    BUILT=fuzz/target/$host/release
    "$CARGO" fuzz build --sanitizer none --codegen-units 256 --target "$host" --target-dir fuzz/target
    for target in "${targets[@]}"; do
        if [[ -n $REPLAY ]]; then
            run_interruptible "$BUILT/$target" "${LIMITS[@]}" "$REPLAY" || status=1
        else
            fuzz "$target" || status=1
        fi
    done
    return "$status"
}

main "$@"
