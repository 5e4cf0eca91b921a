# Gives the searches of the simulation four hours of fresh seeds each night. The log has the command that replays a failing seed.
# Check changes to this file with actionlint.
name: Simulation

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  seeds:
    runs-on: ubuntu-24.04
    timeout-minutes: 330
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install
      - name: Run the searches
        run: scripts/sim.sh --minutes 240
