//! Shell. Replaces each fsync with a fixed delay, whatever the real disk, and counts them.

use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::Context as _;
use stages::processes::output_of;
use tempfile::NamedTempFile;

/// With `--daemonize`, the traced program keeps the ID of the spawned process. The seccomp filter
/// lets other system calls run at full speed, but only after a thread's first traced call. Every
/// Rust thread starts with `sigaltstack`, so that is traced too.
const OPTIONS: &str = "--daemonize --follow-forks --seccomp-bpf -qq --signal=none \
                       --trace=fsync,fdatasync,sigaltstack";

/// Fails unless strace is installed and may trace its own children.
pub(super) fn check_tracing() -> anyhow::Result<()> {
    let output = output_of(Command::new("strace").args(OPTIONS.split(' ')).arg("true"));
    output.map(drop).context("delaying fsyncs requires strace; on Debian: apt-get install strace")
}

pub(super) struct Fsyncs {
    delay: Duration,
    trace: NamedTempFile,
    /// The unread part of the trace, and the number of fsyncs before it.
    progress: Mutex<(BufReader<File>, u64)>,
}

impl Fsyncs {
    pub(super) fn new(delay: Duration) -> anyhow::Result<Self> {
        check_tracing()?;
        let trace = NamedTempFile::with_prefix("ringkv-fsyncs-")?;
        Ok(Self { delay, progress: Mutex::new((BufReader::new(trace.reopen()?), 0)), trace })
    }

    /// Returns a command that takes the traced command line as its arguments.
    pub(super) fn tracer(&self) -> Command {
        let micros = self.delay.as_micros();
        let mut strace = Command::new("strace");
        strace.args(OPTIONS.split(' '));
        strace.arg(format!("--inject=fsync,fdatasync:retval=0:delay_exit={micros}us"));
        strace.args(["--output-append-mode", "--output"]).arg(self.trace.path());
        strace
    }

    pub(super) fn count(&self) -> io::Result<u64> {
        let (unread, count) = &mut *self.progress.lock().unwrap_or_else(PoisonError::into_inner);
        let mut piece = Vec::new();
        // strace writes the name of a call and its opening parenthesis when the call starts.
        while unread.read_until(b'(', &mut piece)? > 0 && piece.ends_with(b"(") {
            *count += u64::from(piece.ends_with(b"sync("));
            piece.clear();
        }
        // The end of the trace may be the start of a name.
        unread.seek_relative(-(piece.len() as i64))?;
        Ok(*count)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;
    use crate::profile::Profile;

    #[test]
    fn the_fsyncs_of_descendants_are_delayed_and_counted_across_restarts() {
        if !Profile::PRODUCTION.is_available() {
            return;
        }
        let delay = Duration::from_millis(50);
        let fsyncs = Fsyncs::new(delay).unwrap();
        for expected in [2, 4] {
            let started = Instant::now();
            output_of(fsyncs.tracer().args(["sh", "-c", "sync . && sync --data ."])).unwrap();
            assert!(started.elapsed() >= 2 * delay);
            assert_eq!(fsyncs.count().unwrap(), expected);
        }
    }
}
