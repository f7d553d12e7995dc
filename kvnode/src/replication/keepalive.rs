//! Shell. Prevents elections while a large entry occupies the Raft loop or its connections.
//!
//! A separate thread repeats the replica's keepalives on separate connections. It does so only for
//! a time that fits the size of the entry, so a replica whose disk hangs still falls silent.

use std::convert::Infallible;
use std::io;
use std::time::Duration;

use consensus::Message;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::links::{Dialer, PeerError};
use super::wire::Frame;
use crate::app;

const INTERVAL: Duration = Duration::from_millis(200);

/// A message to repeat, and where to send it.
#[derive(Clone, PartialEq)]
pub(super) struct Keepalive {
    pub(super) host: String,
    pub(super) address: String,
    pub(super) message: Message,
}

struct Schedule {
    keepalives: Vec<Keepalive>,
    until: Instant,
}

/// A handle to the thread, which ends after the handle is dropped.
pub(super) struct KeepaliveSender(watch::Sender<Schedule>);

impl KeepaliveSender {
    pub(super) fn start(dialer: Dialer) -> io::Result<Self> {
        let idle = Schedule { keepalives: Vec::new(), until: Instant::now() };
        let (sender, schedule) = watch::channel(idle);
        app::spawn_thread("keepalive", run(dialer, schedule)).map_err(io::Error::other)?;
        Ok(Self(sender))
    }

    /// Repeats these messages, in place of any earlier ones, for at least `duration`.
    pub(super) fn repeat(&self, keepalives: Vec<Keepalive>, duration: Duration) {
        self.0.send_modify(|schedule| {
            schedule.keepalives = keepalives;
            schedule.until = schedule.until.max(Instant::now() + duration);
        });
    }
}

async fn run(dialer: Dialer, mut schedule: watch::Receiver<Schedule>) {
    while schedule.changed().await.is_ok() {
        let keepalives = schedule.borrow_and_update().keepalives.clone();
        let _senders: JoinSet<()> =
            keepalives.iter().map(|it| keep_sending(dialer.clone(), it.clone())).collect();
        let is_current = |it: &Schedule| it.keepalives == keepalives && Instant::now() < it.until;
        while schedule.has_changed().is_ok() && is_current(&schedule.borrow()) {
            sleep(INTERVAL).await;
        }
    }
}

async fn keep_sending(dialer: Dialer, keepalive: Keepalive) {
    loop {
        let Err(error) = send_until_disconnected(&dialer, &keepalive).await;
        tracing::debug!(host = keepalive.host, %error, "cannot send a keepalive");
        sleep(INTERVAL).await;
    }
}

async fn send_until_disconnected(
    dialer: &Dialer,
    keepalive: &Keepalive,
) -> Result<Infallible, PeerError> {
    let (mut link, _) = dialer.connect(&keepalive.host, &keepalive.address).await?;
    loop {
        link.send(Frame::Raft(keepalive.message.clone()).encode());
        let next = Instant::now() + INTERVAL;
        // The peer sends its reports on every connection.
        while let Ok(report) = timeout_at(next, link.next()).await {
            report?;
        }
    }
}
