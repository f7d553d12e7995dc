# Runs every stage at full size, and checks the dependencies for new advisories.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

env:
  # The simulation prints the seed that it draws.
  RINGKV_FIRST_SEED: random

jobs:
  test:
    name: ${{ matrix.stages }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        # The stages of `cargo xtask test`. The Kubernetes scenarios run on kind, in e2e.yml.
        include:
          - stages: format,clippy,minimal,lints
          - stages: unit,end-to-end,unoptimized,load,console,crash
          - stages: torture,upgrade,rollback
          - stages: soak
          - stages: compatibility
          - stages: operator-faults
          - stages: simulation
          - stages: instructions
          - stages: model
          - stages: mutations,sim-mutations
    steps:
      - uses: actions/checkout@v4
        with:
          # The upgrade and rollback stages build earlier releases.
          fetch-depth: 0
      - name: Install the Rust toolchain
        run: rustup show active-toolchain || rustup toolchain install
      - uses: actions/cache@v4
        with:
          path: |
            ~/.cargo/registry
            target
            testing/simulation/target
          key: ${{ github.workflow }}-${{ strategy.job-index }}-${{ hashFiles('rust-toolchain.toml', 'Cargo.lock') }}
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      - uses: ./.github/actions/languages
        if: matrix.stages == 'compatibility'
      # Runs as root so that the tests can install their dependencies and mount disks.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run --full --only ${{ matrix.stages }}
      - name: Make root's build output readable for the cache
        if: always()
        run: sudo chown -R "$USER" . ~/.cargo
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: target/stages

  advisories:
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    steps:
      - uses: actions/checkout@v4
      - uses: EmbarkStudios/cargo-deny-action@v2
        with:
          command: check advisories
