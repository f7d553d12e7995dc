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
          # What `.ci/run` runs without arguments. Clippy checks the code as the tests are built.
          - stages: format,lints,unit,end-to-end,clippy,crash
          - stages: load,console,torture,compatibility,operator-faults
          - stages: minimal,simulation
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

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - name: Install the Rust toolchain
        run: rustup show active-toolchain || rustup toolchain install
      - run: cargo build -p ringkv --profile quick --no-default-features --locked
      - name: Start a cluster, and read a key after a restart
        run: |
          # AirPlay may have the default port.
          url=http://127.0.0.1:7500
          start() {
            target/quick/ringkv local --http-port 7500 &
            curl --fail --silent --show-error --retry 60 --retry-delay 1 --retry-all-errors "$url/readyz"
          }
          stop() {
            kill "$!"
            wait "$!"
          }
          start
          curl --fail-with-body --request PUT --data hello "$url/kv/greeting"
          stop
          start
          test "$(curl --fail-with-body "$url/kv/greeting")" = hello
          stop
