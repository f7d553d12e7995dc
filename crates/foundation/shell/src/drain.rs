//! Shell. Graceful shutdown: signals tasks to finish, and waits until each has dropped its token.

use std::time::Duration;

use tokio::sync::watch;

/// Signals tasks to finish and waits for them.
#[derive(Debug)]
pub struct Drain(watch::Sender<bool>);

/// Held by a task, which counts as finished once the token and all its clones are dropped.
#[derive(Clone, Debug)]
pub struct DrainToken(watch::Receiver<bool>);

/// Creates a drain and its first token.
pub fn channel() -> (Drain, DrainToken) {
    let (sender, receiver) = watch::channel(false);
    (Drain(sender), DrainToken(receiver))
}

/// Some tasks did not finish in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unfinished {
    /// How many tokens were still held.
    pub tokens: usize,
}

impl Drain {
    /// Creates another token.
    pub fn token(&self) -> DrainToken {
        DrainToken(self.0.subscribe())
    }

    /// Signals every task to finish, without waiting.
    pub fn start(&self) {
        self.0.send_replace(true);
    }

    /// Signals every task to finish, and waits up to `grace` for all tokens to be dropped.
    ///
    /// # Errors
    /// Some tokens are still held after the grace period.
    pub async fn finish(self, grace: Duration) -> Result<(), Unfinished> {
        self.start();
        tokio::time::timeout(grace, self.0.closed())
            .await
            .map_err(|_| Unfinished { tokens: self.0.receiver_count() })
    }
}

impl DrainToken {
    /// Waits until the drain starts or the [`Drain`] is dropped.
    pub async fn signaled(&self) {
        let _ = self.0.clone().wait_for(|draining| *draining).await;
    }

    /// Runs `work` unless the drain starts first. Work that can finish with input that has already
    /// arrived is not abandoned.
    pub async fn until_signaled<T>(&self, work: impl Future<Output = Option<T>>) -> Option<T> {
        let signaled = async {
            self.signaled().await;
            // Lets the runtime poll the sockets once more.
            tokio::task::yield_now().await;
        };
        tokio::select! {
            biased;
            result = work => result,
            () = signaled => None,
        }
    }

    /// Whether the drain has started or the [`Drain`] has been dropped.
    pub fn is_draining(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }
}
