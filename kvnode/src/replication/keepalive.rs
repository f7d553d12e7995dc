//! Shell. Prevents elections while the Raft loop or its connections are occupied. A separate thread
//! sends two kinds of keepalives on separate connections:
//!
//! - While a leader's lease renewal is overdue, it tells the followers that the process is running.
//!   They then wait for Raft's election timeout instead of the end of the lease.
//! - While a replica works on a large entry, it repeats Raft messages, which also hold off that
//!   timeout. The time fits the size of the entry, so a replica whose disk hangs is still replaced.

use std::io;
use std::time::Duration;

use consensus::Message;
use shell::clock::since_boot;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::links::{Dialer, PeerError};
use super::wire::Frame;
use crate::app;

/// The interval between keepalives, well below the timeout of the shortest lease.
const INTERVAL: Duration = Duration::from_millis(100);
/// A connection without reports for this long is replaced. After a partition, TCP could take
/// minutes to retransmit.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// A message to repeat, and where to send it.
#[derive(Clone, PartialEq)]
pub(super) struct Keepalive {
    pub(super) host: String,
    pub(super) address: String,
    pub(super) message: Message,
}

/// What to send, and when. Times are measured since boot.
#[derive(Default)]
struct Schedule {
    keepalives: Vec<Keepalive>,
    /// Until when the replica may be working on a large entry.
    busy_until: Duration,
    /// On a leader, when the lease renewal is overdue.
    due_at: Option<Duration>,
}

impl Schedule {
    /// A leader stays connected, because a handshake could take too long once it is overloaded.
    fn needs_connections(&self, now: Duration) -> bool {
        self.due_at.is_some() || now < self.busy_until
    }

    /// Returns the frame to send now, if any, and the time until the next decision.
    fn next(&self, message: &Message, now: Duration) -> (Option<Frame>, Duration) {
        match self.due_at {
            _ if now < self.busy_until => (Some(Frame::Raft(message.clone())), INTERVAL),
            Some(due_at) if due_at <= now => (Some(Frame::Keepalive(message.term)), INTERVAL),
            Some(due_at) => (None, due_at - now),
            None => (None, INTERVAL),
        }
    }
}

/// A handle to the thread, which ends after the handle is dropped.
pub(super) struct KeepaliveSender(watch::Sender<Schedule>);

impl KeepaliveSender {
    pub(super) fn start(dialer: Dialer) -> io::Result<Self> {
        let (sender, schedule) = watch::channel(Schedule::default());
        app::spawn_thread("keepalive", run(dialer, schedule)).map_err(io::Error::other)?;
        Ok(Self(sender))
    }

    /// Repeats these messages, in place of any earlier ones, for at least `duration`.
    pub(super) fn repeat(&self, keepalives: Vec<Keepalive>, duration: Duration) {
        self.update(keepalives, |it| it.busy_until = it.busy_until.max(since_boot() + duration));
    }

    /// Tells the receivers of these messages from `due_at` on that their leader is running.
    pub(super) fn postpone(&self, keepalives: Vec<Keepalive>, due_at: Option<Duration>) {
        self.update(keepalives, |it| it.due_at = due_at);
    }

    /// Wakes the thread only if it needs other connections.
    fn update(&self, keepalives: Vec<Keepalive>, edit: impl FnOnce(&mut Schedule)) {
        self.0.send_if_modified(|schedule| {
            let is_new =
                !schedule.needs_connections(since_boot()) || schedule.keepalives != keepalives;
            schedule.keepalives = keepalives;
            edit(schedule);
            is_new
        });
    }
}

async fn run(dialer: Dialer, mut schedule: watch::Receiver<Schedule>) {
    loop {
        let keepalives = schedule.borrow_and_update().keepalives.clone();
        let senders =
            keepalives.into_iter().map(|it| keep_sending(dialer.clone(), it, schedule.clone()));
        let _senders: JoinSet<_> = senders.map(shell::task::inherit).collect();
        if schedule.changed().await.is_err() {
            return;
        }
    }
}

async fn keep_sending(dialer: Dialer, keepalive: Keepalive, schedule: watch::Receiver<Schedule>) {
    while schedule.borrow().needs_connections(since_boot()) {
        if let Err(error) = connect_and_send(&dialer, &keepalive, &schedule).await {
            tracing::debug!(host = keepalive.host, %error, "cannot send a keepalive");
            sleep(INTERVAL).await;
        }
    }
}

async fn connect_and_send(
    dialer: &Dialer,
    keepalive: &Keepalive,
    schedule: &watch::Receiver<Schedule>,
) -> Result<(), PeerError> {
    let (mut link, _) = dialer.connect(&keepalive.host, &keepalive.address).await?;
    let mut reported_at = Instant::now();
    while schedule.borrow().needs_connections(since_boot()) {
        let (frame, pause) = schedule.borrow().next(&keepalive.message, since_boot());
        if let Some(frame) = frame {
            link.send(frame.encode());
        }
        let next = Instant::now() + pause;
        // The peer sends its reports on every connection.
        while let Ok(report) = timeout_at(next, link.next()).await {
            report?;
            reported_at = Instant::now();
        }
        if reported_at.elapsed() > MAX_SILENCE {
            return Err(PeerError::Timeout);
        }
    }
    Ok(())
}
