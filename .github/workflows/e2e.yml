# Runs the Kubernetes tests on kind, against every supported Kubernetes version: the main scenarios
# for a pull request, and all of them on main and for a release.
name: e2e
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  kind:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        # The supported versions, newest first. Each kind release has its own node images, which its
        # release notes list.
        include:
          - kind: v0.33.0
            node: v1.37.0@sha256:a1ed56cfb0e7b93589bdf97c8cd566405a265939e3620fc4f5de89adff580ae5
          - kind: v0.33.0
            node: v1.36.4@sha256:099e049362a1526b2db71494e1947aae99bd16290d7c895f2b7ea312e3cbfaed
          - kind: v0.33.0
            node: v1.35.8@sha256:07b2536e30b803ed61d1677a79df6115f798ce64c80f9e22f6ed45afd09323c0
          - kind: v0.33.0
            node: v1.34.11@sha256:44e222ee2132dab25ff87301682f89eb82c7880ea3a1bf543bfe9708fd08d67d
          - kind: v0.31.0
            node: v1.33.7@sha256:d26ef333bdb2cbe9862a0f7c3803ecc7b4303d8cea8e814b481b09949d353040
    steps:
      - uses: actions/checkout@v4
        with:
          fetch-depth: 0
      - name: Install the Rust toolchain
        run: rustup show active-toolchain || rustup toolchain install
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            ~/.cargo/git
            target
          key: e2e-${{ github.event_name }}-${{ runner.os }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.lock') }}
      - name: Install redis-cli, redis-benchmark and promtool
        run: sudo apt-get update && sudo apt-get install --yes redis-tools promtool
      - uses: ./.github/actions/languages
      - uses: azure/setup-helm@v4
        with:
          version: v4.3.1
      - uses: helm/kind-action@v1
        with:
          version: ${{ matrix.kind }}
          install_only: true
      - run: >-
          cargo xtask kind --install --node-image kindest/node:${{ matrix.node }}
          ${{ github.event_name == 'push' && '--full' || '' }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: target/kind/*/logs
