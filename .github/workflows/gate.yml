# Runs the three jobs of the gate side by side. scripts/test.sh without arguments runs them one after the other.
# Check changes to this file with actionlint.
name: Gate

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: gate-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  gate:
    name: ${{ matrix.job }}
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        job: [source, debug, release]
    env:
      # The runner has Chrome, and Ubuntu's Chromium is a snap.
      CHROMIUM: google-chrome
      RINGKV_RDB_SAMPLES: ${{ github.workspace }}/target/librdb/test/dumps
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
          # The upgrade builds the previous release.
          fetch-depth: 0
      - name: Fetch the sample dumps of Redis
        if: matrix.job == 'source'
        uses: actions/checkout@v6
        with:
          persist-credentials: false
          repository: redis/librdb
          sparse-checkout: test/dumps
          path: target/librdb
      - name: Install the system's packages
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends haproxy python3-venv rclone redis-server redis-tools shellcheck valgrind
      - name: Install micromamba, which fetches Redis 8 and Valkey 9
        if: matrix.job != 'source'
        uses: mamba-org/setup-micromamba@v2
      - name: Install the toolchain of rust-toolchain.toml
        run: rustup toolchain install
      - name: Cache the binary of the previous release
        if: matrix.job == 'release'
        uses: actions/cache@v5
        with:
          path: target/upgrade/ringkv-*
          key: previous-release-${{ hashFiles('scripts/upgrade.sh', 'scripts/lib.sh') }}
      - name: Run the job
        run: scripts/test.sh --job ${{ matrix.job }}
