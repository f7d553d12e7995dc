//! Shell. Connections between the replicas of a shard. Every replica connects to every other one.
//! It sends Raft messages on its outbound connections and receives them on its inbound ones.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{CopyId, Message, MessageType};
use engine::Staging;
use net::link::{Link, LinkError};
use net::{BoundedListener, StreamListener, connect_near};
use parking_lot::Mutex;
use shard_api::{Access, Secret};
use shell::blocking::{self, Interrupted};
use store::StoreError;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::timeout;

use super::storage::{CopyDisk, CopyFiles};
use super::wire::{Frame, Malformed, Report};
use crate::config::{Config, CopiesConfig, Seat};

/// Limit on inbound connections, well above what a group needs.
const MAX_CONNECTIONS: usize = 64;
/// Timeout for a welcome or a report, which detects half-open connections.
const MAX_SILENCE: Duration = Duration::from_secs(2);
/// Timeout during a snapshot transfer, in which both sides wait for their disks.
pub(super) const MAX_FILL_SILENCE: Duration = Duration::from_secs(60);
/// The initial and the maximum delay between connection attempts.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(200));

/// An input to the Raft loop.
pub(super) enum Event {
    /// A Raft message from a peer.
    Said(Message),
    /// A `MsgSnapshot` whose files have all arrived.
    Staged(Message, Staging),
    /// Connected to a host's replica, which receives the frames sent on this channel.
    Met(String, CopyId, mpsc::UnboundedSender<Bytes>),
    Reported(String, Report),
    /// The connection to this host was lost.
    Left(String),
    /// Progress of the snapshot transfer to a replica, in percent.
    Filling(CopyId, u8),
    /// The snapshot transfer to a replica has ended; `true` if it succeeded.
    Filled(CopyId, bool),
    /// The process should exit.
    Stop,
    /// The shard has replied to its last command.
    Drained,
}

/// State shared by all connections of a replica.
pub(super) struct Links {
    id: CopyId,
    pub(super) seat: Seat,
    access: Access,
    pub(super) files: CopyFiles,
    /// This replica's latest report. Each update is sent on all inbound connections.
    pub(super) report: watch::Sender<Report>,
    /// Why the latest snapshot offer was refused, if it was.
    pub(super) no_room: Mutex<Option<String>>,
    /// Notified on each inbound connection, so that a returning peer is redialled at once.
    greeted: Notify,
    events: mpsc::UnboundedSender<Event>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Broken {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("refused: {0}")]
    Refused(String),
    #[error("timed out")]
    Silent,
    #[error(transparent)]
    Read(#[from] StoreError),
    #[error(transparent)]
    Write(#[from] io::Error),
    #[error(transparent)]
    Interrupted(#[from] Interrupted),
}

impl Links {
    pub(super) fn new(
        config: &Config,
        copies: &CopiesConfig,
        disk: &CopyDisk,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let (seat, access) = (copies.seat.clone(), config.access.clone());
        Self {
            id: disk.id(),
            seat,
            access,
            files: disk.files(),
            report: watch::Sender::default(),
            no_room: Mutex::default(),
            greeted: Notify::new(),
            events,
        }
    }

    pub(super) fn tell(&self, event: Event) {
        // The receiver lives as long as the process.
        let _ = self.events.send(event);
    }

    /// Connects to a host's replica and performs the handshake.
    pub(super) async fn greet(&self, host: &str, address: &str) -> Result<(Link, CopyId), Broken> {
        let stream =
            timeout(MAX_SILENCE, connect_near(address)).await.map_err(|_| Broken::Silent)?;
        let mut link = Link::near(stream.map_err(LinkError::from)?);
        let meant = Seat { group: self.seat.group, host: host.to_owned() };
        link.send(Frame::Greeting(meant, self.access.token.clone()).encode());
        match next(&mut link, MAX_SILENCE).await? {
            Frame::Welcome(copy) => Ok((link, copy)),
            _ => Err(Malformed.into()),
        }
    }

    /// Maintains the outbound connection to a host's replica, reconnecting with backoff.
    pub(super) async fn keep(self: Arc<Self>, host: String, address: String) {
        let (mut pause, mut is_told) = (BACKOFF.0, false);
        loop {
            match self.greet(&host, &address).await {
                Ok((mut link, copy)) => {
                    (pause, is_told) = (BACKOFF.0, false);
                    self.tell(Event::Met(host.clone(), copy, link.sender()));
                    while let Ok(Frame::Report(report)) = next(&mut link, MAX_SILENCE).await {
                        self.tell(Event::Reported(host.clone(), report));
                    }
                    self.tell(Event::Left(host.clone()));
                }
                Err(error @ (Broken::Refused(_) | Broken::Malformed(_))) if !is_told => {
                    is_told = true;
                    tracing::warn!(host, address, %error, "handshake with a peer failed");
                }
                // A briefly unreachable replica is not worth logging.
                Err(_) => {}
            }
            let _ = timeout(pause, self.greeted.notified()).await;
            pause = (pause * 2).min(BACKOFF.1);
        }
    }

    /// Accepts and serves inbound connections.
    pub(super) async fn listen(self: Arc<Self>, listener: StreamListener) {
        let mut listener = BoundedListener::new(listener, "replication", MAX_CONNECTIONS);
        loop {
            let (stream, slot) = listener.accept().await;
            let (links, mut link) = (Arc::clone(&self), Link::near(stream));
            tokio::spawn(async move {
                if let Err(error) = links.hear(&mut link).await {
                    tracing::debug!(%error, "inbound connection from a peer closed");
                    link.send(Frame::Refused(error.to_string()).encode());
                }
                drop(slot);
            });
        }
    }

    async fn hear(&self, link: &mut Link) -> Result<(), Broken> {
        if let Err(why) = admit(&next(link, MAX_SILENCE).await?, &self.seat, &self.access) {
            link.send(Frame::Refused(why.to_owned()).encode());
            return Ok(());
        }
        link.send(Frame::Welcome(self.id).encode());
        link.expect_records();
        self.greeted.notify_waiters();
        let mut report = self.report.subscribe();
        report.mark_changed();
        loop {
            let frame = tokio::select! {
                frame = link.next() => Frame::decode(frame?)?,
                Ok(()) = report.changed() => {
                    link.send(Frame::Report(*report.borrow_and_update()).encode());
                    continue;
                }
            };
            match frame {
                Frame::Said(message) if message.msg_type != MessageType::MsgSnapshot => {
                    self.tell(Event::Said(message));
                }
                Frame::Offer(n_bytes) => return self.take_files(link, n_bytes).await,
                _ => return Err(Malformed.into()),
            }
        }
    }

    async fn take_files(&self, link: &mut Link, n_bytes: u64) -> Result<(), Broken> {
        let files = self.files.clone();
        let staging = blocking::run(move || files.stage(n_bytes)).await?;
        *self.no_room.lock() = staging.as_ref().err().map(ToString::to_string);
        let mut staging = staging?;
        let message = loop {
            link.send(Frame::Taken.encode());
            match next(link, MAX_FILL_SILENCE).await? {
                Frame::Piece(piece) => {
                    staging = blocking::run(move || staging.add(piece).map(|()| staging)).await??;
                }
                Frame::Said(message) => break message,
                _ => return Err(Malformed.into()),
            }
        };
        let staging = blocking::run(move || staging.finish().map(|()| staging)).await??;
        self.tell(Event::Staged(message, staging));
        Ok(())
    }
}

/// Reads the next frame. A timeout or a refusal is an error.
pub(super) async fn next(link: &mut Link, within: Duration) -> Result<Frame, Broken> {
    match Frame::decode(timeout(within, link.next()).await.map_err(|_| Broken::Silent)??)? {
        Frame::Refused(why) => Err(Broken::Refused(why)),
        frame => Ok(frame),
    }
}

/// Checks that a connection's first frame is an authorized greeting addressed to this replica.
fn admit(first: &Frame, seat: &Seat, access: &Access) -> Result<(), &'static str> {
    match first {
        Frame::Greeting(_, token) if !access.admits(token.as_ref().map(Secret::reveal)) => {
            Err("wrong token; start all replicas with the same --token-file")
        }
        Frame::Greeting(meant, _) if meant == seat => Ok(()),
        Frame::Greeting(..) => Err("this address belongs to another shard or host"),
        _ => Err("the first frame must be a greeting"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_greetings_are_refused_with_a_reason() {
        let token = |text: &str| Some(Secret::new(text.as_bytes()).expect("a token"));
        let access = Access { token: token("t0ken"), ..Access::default() };
        let seat = |group, host: &str| Seat { group, host: host.to_owned() };
        let admit = |frame| admit(&frame, &seat(5, "kv-0"), &access);
        assert_eq!(admit(Frame::Greeting(seat(5, "kv-0"), token("t0ken"))), Ok(()));
        for (frame, why) in [
            (Frame::Greeting(seat(5, "kv-0"), token("other")), "--token-file"),
            (Frame::Greeting(seat(5, "kv-0"), None), "--token-file"),
            (Frame::Greeting(seat(6, "kv-0"), token("t0ken")), "another shard or host"),
            (Frame::Greeting(seat(5, "kv-1"), token("t0ken")), "another shard or host"),
            (Frame::Taken, "a greeting"),
        ] {
            let refused = admit(frame).expect_err(why);
            assert!(refused.contains(why), "{refused}");
        }
    }
}
