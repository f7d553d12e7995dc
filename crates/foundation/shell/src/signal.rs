//! Shell. Shutdown requests: SIGTERM, SIGINT or, for a child process, EOF on standard input.
//! SIGHUP stops a foreground command, but not a server.

use std::io::{self, Read};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

/// What triggered the shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// SIGTERM, or SIGHUP for a foreground command.
    Terminate,
    /// SIGINT, for example from Ctrl-C.
    Interrupt,
    /// EOF on standard input, which means that the parent process has exited.
    ParentGone,
}

/// Waits for a shutdown request. With `exit_with_stdin`, EOF on standard input also counts, so that
/// a child never outlives a parent that was killed.
///
/// # Errors
/// The signal handlers cannot be installed.
pub async fn shutdown(exit_with_stdin: bool) -> io::Result<Reason> {
    Ok(Shutdown::listen(exit_with_stdin)?.recv().await)
}

/// A listener that can receive repeated shutdown requests.
#[derive(Debug)]
pub struct Shutdown {
    terminate: Signal,
    interrupt: Signal,
    /// `None` in a server, or once it has been reported: a closing terminal may send it twice.
    hangup: Option<Signal>,
    /// `None` if standard input is not watched, or once its EOF has been reported.
    stdin_eof: Option<oneshot::Receiver<()>>,
}

impl Shutdown {
    /// Starts listening for the same requests as [`shutdown`]. From now on, the process ignores
    /// SIGHUP, as Redis does, because reload hooks and log rotation send it to servers.
    ///
    /// # Errors
    /// The signal handlers cannot be installed.
    pub fn listen(exit_with_stdin: bool) -> io::Result<Self> {
        // The handler stays installed after its listener is dropped.
        drop(signal(SignalKind::hangup())?);
        Self::new(None, exit_with_stdin)
    }

    /// Starts listening in a command that should end with its terminal, unless it runs under
    /// `nohup`. Where that cannot be determined, SIGHUP keeps the effect that it had.
    ///
    /// # Errors
    /// The signal handlers cannot be installed.
    pub fn listen_in_foreground() -> io::Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
        let hangup = (ignores_hangup(&status) == Some(false)).then(|| signal(SignalKind::hangup()));
        Self::new(hangup.transpose()?, false)
    }

    fn new(hangup: Option<Signal>, exit_with_stdin: bool) -> io::Result<Self> {
        let (ended, end) = oneshot::channel();
        if exit_with_stdin {
            // Use a dedicated thread: a read of standard input can be neither polled nor cancelled.
            std::thread::Builder::new().name("stdin".into()).spawn(move || {
                read_to_end(io::stdin().lock());
                let _ = ended.send(());
            })?;
        }
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup,
            stdin_eof: exit_with_stdin.then_some(end),
        })
    }

    /// Waits for the next shutdown request.
    pub async fn recv(&mut self) -> Reason {
        let stdin_eof = self.stdin_eof.as_mut();
        let parent_gone = async {
            match stdin_eof {
                Some(end) => drop(end.await),
                None => std::future::pending().await,
            }
        };
        let hangup = async {
            self.hangup.as_mut()?.recv().await;
            self.hangup.take()
        };
        let reason = tokio::select! {
            Some(_) = hangup => Reason::Terminate,
            _ = self.terminate.recv() => Reason::Terminate,
            _ = self.interrupt.recv() => Reason::Interrupt,
            () = parent_gone => Reason::ParentGone,
        };
        if reason == Reason::ParentGone {
            self.stdin_eof = None;
        }
        reason
    }
}

/// Whether a process ignores SIGHUP, according to its `status` file in `/proc`.
pub(crate) fn ignores_hangup(status: &str) -> Option<bool> {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    // The lowest bit stands for signal 1.
    u128::from_str_radix(mask.trim(), 16).ok().map(|mask| mask & 1 == 1)
}

/// Discards input until EOF or an error.
pub(crate) fn read_to_end(mut input: impl Read) {
    let mut buffer = [0; 64];
    loop {
        match input.read(&mut buffer) {
            Ok(0) => return,
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(_) => return,
        }
    }
}
