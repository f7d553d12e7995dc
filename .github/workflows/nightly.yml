# The long tests, which `ci` leaves out. The scenarios on Kubernetes run on kind: see e2e.yml.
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
      - name: Rust, as rust-toolchain.toml says
        run: rustup show active-toolchain || rustup toolchain install
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
      # As root, the tests install what they need and can mount the disks whose power they cut.
      - run: sudo --preserve-env env "PATH=$PATH" "HOME=$HOME" cargo xtask test --ci --full
        env:
          CARGO_INCREMENTAL: "0"
