#!/usr/bin/env bash
# A RUSTC_WRAPPER that compiles tests without optimisation, and all else as Cargo says. scripts/test.sh uses it for the unit tests.
#
# The unit tests of a crate compile all of it a second time, and optimising that takes much longer than it saves. A profile cannot
# say this: it would also change the crates as libraries, which the unit tests share with the other tests.
set -euo pipefail

if [[ " $* " == *' --test '* ]]; then exec "$@" -C opt-level=0; fi
exec "$@"
