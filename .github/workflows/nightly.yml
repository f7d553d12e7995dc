# Runs the long tests that the `ci` workflow omits. The Kubernetes tests run on kind in e2e.yml.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  full:
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
      - name: Install the Rust toolchain
        run: rustup show active-toolchain || rustup toolchain install
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # Runs as root so that the tests can install their dependencies and mount disks to simulate
      # power failures.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask test --ci --full
        env:
          CARGO_INCREMENTAL: "0"
