#!/usr/bin/env bash
# Measures whether trouble ends when its cause ends, and prints a table for bench/trouble.md, which describes the trials.
# Fails at an error reply, a wrong count, or a state that does not end. A figure that misses its goal is only marked.
#
# Usage: scripts/trouble_bench.sh [--size SIZE] [--nodes COUNT] [--trials NAMES] [--types NAMES] [--faults NAMES]
#
#   --size SIZE     full (the default; it needs 8 GB of memory), tenth, or short: a hundredth, with fewer types and no goals.
#                   The gate runs the short form, which takes about a minute.
#   --nodes COUNT   how many nodes each cluster has (default: 3)
#   --trials NAMES  some of bursts,undeclared,large,repair,outage,expiry,memory,transaction,tag (default: all)
#   --types NAMES   for bursts: scripts,transactions,sets; for large and memory: list,hash,zset,stream; for memory also
#                   string,set; for expiry: spread,tagged; for transaction: drain,multi (default: all)
#   --faults NAMES  what happens to a replica of the large value: pause,restart,replace (default: all)
#   --help          this text
#
# Environment: RINGKV_BIN names the binary to measure (default: the release build). The nodes keep their data below TMPDIR.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

SIZE=full NODES=3 TRIALS='' TYPES='' FAULTS=''

read_options --size=SIZE --nodes=NODES --trials=TRIALS --types=TYPES --faults=FAULTS -- "$@"
require_number --nodes "$NODES" 3 9
prepare_to_measure
require_cargo
# Cargo would first build the dependencies of the other generators, and the proxy needs none.
env -C "$ROOT" rustc --edition 2024 -O -o "$TEMP/delay_proxy" bench/generators/delay_proxy.rs
run_interruptible python3 "$ROOT/bench/drivers/trouble_bench.py" --directory "$TEMP" --proxy "$TEMP/delay_proxy" --size "$SIZE" \
    --nodes "$NODES" ${TRIALS:+--trials "$TRIALS"} ${TYPES:+--types "$TYPES"} ${FAULTS:+--faults "$FAULTS"}
