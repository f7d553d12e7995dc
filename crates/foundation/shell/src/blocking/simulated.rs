//! Shell. Blocking in a simulation, where threads are coroutines and the seed schedules them.

use std::io;
use std::sync::mpsc::{Receiver, RecvError, TryRecvError};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::coroutine::block_on;
pub use crate::coroutine::{can_suspend as is_allowed, suspendable as allow};
use crate::{simulation, task};

/// How often a waiter checks a mutex or a channel. It is the resolution of tokio's timers.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// A thread started by [`spawn`].
#[derive(Debug)]
pub struct Thread(());

impl Thread {
    /// Does not wait, because a simulated crash runs destructors too.
    ///
    /// # Errors
    /// Never fails.
    pub fn join(self) -> std::thread::Result<()> {
        Ok(())
    }
}

/// Runs the work in a new task of the current process.
///
/// # Errors
/// Never fails.
pub fn spawn(_name: &str, work: impl FnOnce() + Send + 'static) -> io::Result<Thread> {
    task::spawn(allow(async { work() }));
    Ok(Thread(()))
}

/// Runs the work in the background, between two simulated disk delays.
pub fn start<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
    task::spawn(async {
        simulation::delay().await;
        let done = allow(async { work() }).await;
        simulation::delay().await;
        done
    })
}

/// Suspends the caller for this much simulated time.
pub fn sleep(duration: Duration) {
    if !duration.is_zero() {
        block_on(tokio::time::sleep(duration));
    }
}

/// Locks a mutex whose holder may be suspended.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    preempt();
    loop {
        match mutex.try_lock() {
            Some(guard) => return guard,
            None => sleep(POLL_INTERVAL),
        }
    }
}

/// Suspends the caller until the channel has a message.
///
/// # Errors
/// All senders have been dropped.
pub fn receive<T>(receiver: &Receiver<T>) -> Result<T, RecvError> {
    loop {
        match receiver.try_recv() {
            Err(TryRecvError::Empty) => sleep(POLL_INTERVAL),
            received => return received.map_err(|_| RecvError),
        }
    }
}

/// Lets other tasks overtake the caller half of the time, by up to 2 ms.
fn preempt() {
    if is_allowed() {
        sleep(Duration::from_millis((simulation::next_u64() % 4).saturating_sub(1)));
    }
}

/// A condition variable with the interface of [`parking_lot::Condvar`].
#[derive(Debug, Default)]
pub struct Condvar(Notify);

impl Condvar {
    /// Wakes one waiter, or else the next one.
    pub fn notify_one(&self) {
        self.0.notify_one();
    }

    /// Wakes all waiters.
    pub fn notify_all(&self) {
        self.0.notify_waiters();
    }

    /// Waits for a notification.
    pub fn wait<T>(&self, guard: &mut MutexGuard<'_, T>) {
        wait_unlocked(guard, self.0.notified());
    }

    /// Waits for a notification, for at most `limit`.
    pub fn wait_for<T>(&self, guard: &mut MutexGuard<'_, T>, limit: Duration) {
        wait_unlocked(guard, timeout(limit, self.0.notified()));
    }

    /// Waits for as long as the condition holds.
    pub fn wait_while<T>(&self, guard: &mut MutexGuard<'_, T>, holds: impl Fn(&mut T) -> bool) {
        while holds(guard) {
            self.wait(guard);
        }
    }

    /// Waits for as long as the condition holds, for at most `limit`.
    pub fn wait_while_for<T>(
        &self,
        guard: &mut MutexGuard<'_, T>,
        holds: impl Fn(&mut T) -> bool,
        limit: Duration,
    ) {
        let deadline = Instant::now() + limit;
        while holds(guard) && Instant::now() < deadline {
            self.wait_for(guard, deadline - Instant::now());
        }
    }
}

fn wait_unlocked<T>(guard: &mut MutexGuard<'_, T>, wakeup: impl Future) {
    MutexGuard::unlocked(guard, || {
        block_on(wakeup);
        preempt();
    });
}
