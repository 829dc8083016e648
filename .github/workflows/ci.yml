name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 0"
  workflow_dispatch:
    inputs:
      slots:
        description: "Slow suites: all, none, or names from .ci/slots"
        default: all

permissions:
  contents: read

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    # The scripts install Debian's packages, and some tests create namespaces and mounts.
    container:
      image: rust:1.100-bookworm
      options: --init --privileged
    env:
      RAFTKV_CI_BASE: ${{ github.event.pull_request.base.sha || github.event.before }}
      RAFTKV_CI_SLOTS: ${{ github.event_name == 'schedule' && 'all' || inputs.slots }}
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      # No older cache is taken as a start, so none collects the files of dependencies that are gone.
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/registry
            ~/.cache/raftkv
          key: ci-rust-1.100-bookworm-${{ runner.arch }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/config.toml', 'scripts/rustc.sh', 'scripts/rocksdb.sh', 'scripts/install-deps.sh', 'scripts/tools/*') }}
      - run: .ci/run
      # A new checkout makes cargo compile our own crates again, so they would only fill the cache.
      - name: Keep only the dependencies
        run: |
          cd ~/.cache/raftkv/ci-target
          rm -rf tmp doc debug/examples debug/artifacts debug/build/raft-kv* debug/build/raft-lite*
          find debug -maxdepth 1 -type f -delete
