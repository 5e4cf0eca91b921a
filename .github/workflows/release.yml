# For a tag such as v1.2.3, runs scripts/release.sh and attaches its files to a draft release, which a maintainer then publishes.
# Check changes to this file with actionlint.
name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - name: Install the system's packages
        run: |
          sudo apt-get update
          sudo apt-get install -y --no-install-recommends dpkg-dev libc6-arm64-cross python3-venv qemu-user redis-server redis-tools
      - name: Install the toolchain of rust-toolchain.toml, and cargo-deb
        run: |
          rustup toolchain install
          cargo install --locked cargo-deb@3.8.0
      - name: Build and check the files
        run: scripts/release.sh --tag "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v6
        with:
          name: dist
          path: target/dist
          if-no-files-found: error

  # This is a separate job, so that no code of the build runs with the permission to write.
  draft:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v7
        with:
          name: dist
      - name: Verify the checksums
        run: sha256sum --check SHA256SUMS
      - name: Create the draft release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --generate-notes ./*
