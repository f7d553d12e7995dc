//! Shell. Shutdown requests: SIGTERM, SIGINT or, for a child process, EOF on standard input.

use std::io::{self, Read};

use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

/// What triggered the shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// SIGTERM.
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
    /// `None` if standard input is not watched, or once its EOF has been reported.
    stdin_eof: Option<oneshot::Receiver<()>>,
}

impl Shutdown {
    /// Starts listening for the same requests as [`shutdown`].
    ///
    /// # Errors
    /// The signal handlers cannot be installed.
    pub fn listen(exit_with_stdin: bool) -> io::Result<Self> {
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
        let reason = tokio::select! {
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
