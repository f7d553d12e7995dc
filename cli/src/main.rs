//! Shell. The `ringkv` binary. Its code is in a library, which Cargo can start to compile before
//! the crates below it are finished.

use std::process::ExitCode;

fn main() -> ExitCode {
    ringkv::run_process()
}
