//! Shell. Runs external commands to completion.

use std::process::Command;

use stages::processes::output_of;

/// Runs a command and returns its stdout. On failure, the error includes its stderr.
pub(crate) fn run<A: AsRef<str>>(program: &str, arguments: &[A]) -> anyhow::Result<String> {
    output_of(Command::new(program).args(arguments.iter().map(AsRef::as_ref)))
}

/// Like [`run`], but splits a whole command line at whitespace.
pub(crate) fn run_words(words: &str) -> anyhow::Result<String> {
    let mut words = words.split_ascii_whitespace();
    output_of(Command::new(words.next().unwrap_or_default()).args(words))
}
