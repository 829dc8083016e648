# Builds the packages and the manual, and keeps them as artifacts of the run. It publishes nothing.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.100-bookworm
      options: --init
    env:
      CARGO_FLAGS: --locked
      DIST_HOMEPAGE: ${{ github.server_url }}/${{ github.repository }}
      DIST_IMAGE: ${{ vars.DIST_IMAGE }}
      DIST_MAINTAINER: ${{ vars.DIST_MAINTAINER }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: scripts/set-version.sh --check
      - name: The tag names the version in Cargo.toml
        if: github.ref_type == 'tag'
        run: grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - run: make manual dist
      - run: make test-dist lint-chart CHART_PATH='dist/helm/*.tgz'
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          # The tarball has the image's files, with their modes.
          path: |
            dist
            !dist/image
          if-no-files-found: error
      - uses: actions/upload-artifact@v4
        with:
          name: manual
          path: target/manual
          if-no-files-found: error
