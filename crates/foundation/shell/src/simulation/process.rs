//! Shell. A simulated process: a set of tasks that die and freeze together.

use std::cell::RefCell;
use std::future::{pending, poll_fn};
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;

use tokio::sync::watch;
use tracing::Span;

thread_local! {
    static CURRENT: RefCell<Option<Process>> = const { RefCell::new(None) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Running,
    Frozen,
    Dead,
}

/// A handle to a simulated process.
#[derive(Clone, Debug)]
pub struct Process(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    machine: IpAddr,
    /// Each task holds a receiver until its future has been dropped.
    state: watch::Sender<State>,
    span: Span,
}

impl Process {
    /// Creates a process without tasks. It reads the clocks of `machine`, and logs under `name`.
    #[must_use]
    pub fn new(name: &str, machine: IpAddr) -> Self {
        let span = tracing::error_span!(parent: None, "process", %name);
        Self(Arc::new(Inner { machine, state: watch::Sender::new(State::Running), span }))
    }

    /// The process of the task that is being polled, if it has one.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.with_borrow(Clone::clone)
    }

    /// The address of the machine that the process runs on.
    #[must_use]
    pub fn machine(&self) -> IpAddr {
        self.0.machine
    }

    /// Makes the future a part of this process. It never completes if the process is killed.
    pub fn adopt<F: Future + Unpin>(self, mut future: F) -> impl Future<Output = F::Output> {
        let mut changes = self.0.state.subscribe();
        async move {
            loop {
                let state = *changes.borrow_and_update();
                if state == State::Dead {
                    break;
                }
                let running = poll_fn(|cx| self.enter(|| Pin::new(&mut future).poll(cx)));
                tokio::select! {
                    biased;
                    _ = changes.changed() => {}
                    output = running, if state == State::Running => return output,
                }
            }
            self.enter(|| drop(future));
            drop(changes);
            pending().await
        }
    }

    /// Ends the process. None of its tasks is polled again, but their destructors run.
    pub fn kill(&self) {
        self.set_state(State::Dead);
    }

    /// Stops polling the tasks, as `SIGSTOP` does. Clocks advance, and sockets stay open.
    pub fn freeze(&self) {
        self.set_state(State::Frozen);
    }

    /// Resumes a frozen process.
    pub fn thaw(&self) {
        self.set_state(State::Running);
    }

    /// Whether the process has not been killed.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        *self.0.state.borrow() != State::Dead
    }

    /// Waits until no task is left, and thus no socket or file lock.
    pub async fn exited(&self) {
        self.0.state.closed().await;
    }

    fn set_state(&self, state: State) {
        if self.is_alive() {
            self.0.state.send_replace(state);
        }
    }

    fn enter<T>(&self, work: impl FnOnce() -> T) -> T {
        let outer = CURRENT.replace(Some(self.clone()));
        let result = self.0.span.in_scope(work);
        CURRENT.set(outer);
        result
    }
}
