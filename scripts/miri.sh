#!/usr/bin/env bash
# Runs the tests of crates/base/src/util/prefetch.rs, and of some modules that use it, under Miri, which detects undefined behaviour. The only other
# `unsafe` code, crates/base/src/memory/allocator.rs and crates/lua/src/c_api/, calls C, which Miri cannot run; in test builds Lua checks each of its calls.
#
# Usage: scripts/miri.sh
#
# Needs rustup. Installs the nightly toolchain with Miri if it is missing.
set -euo pipefail
# shellcheck source=scripts/lib.sh
source "$(dirname "${BASH_SOURCE[0]}")/lib.sh"

MODULES=(util::prefetch session::prefetch records::table records::prefetch)

read_options -- "$@"
command -v rustup >/dev/null || die "needs rustup to install Miri; see https://rustup.rs"
cd "$ROOT"
if ! cargo +nightly miri --version &>/dev/null; then
    rustup toolchain install nightly --profile minimal --component miri,rust-src
fi
# Without isolation the tests can read the machine's clock and its random numbers, which seed the hash tables. proptest must not write
# files.
export MIRIFLAGS=-Zmiri-disable-isolation PROPTEST_CASES=4 PROPTEST_FAILURE_PERSISTENCE=none
cargo +nightly miri test --lib --target-dir target/miri -- "${MODULES[@]}"
