name: ci
on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  test:
    name: ${{ matrix.stages }}
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    strategy:
      fail-fast: false
      matrix:
        # The stages of `cargo xtask test`. The Kubernetes scenarios run on kind, in e2e.yml.
        include:
          - stages: format,clippy,minimal,lints
          # These stages share their builds, which take longer than any of them.
          - stages: unit,end-to-end,load,console,crash,torture,compatibility,operator-faults
          - stages: simulation
    steps:
      - uses: actions/checkout@v4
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
      # Runs as root so that the tests can install their dependencies and mount disks.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" .ci/run --only ${{ matrix.stages }}
      - name: Make root's build output readable for the cache
        if: always()
        run: sudo chown -R "$USER" . ~/.cargo
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: logs-${{ strategy.job-index }}
          path: target/stages
