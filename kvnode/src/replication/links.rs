//! Shell. Connections between the replicas of a shard. Every replica connects to every other one.
//! It sends Raft messages on its outbound connections and receives them on its inbound ones.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::{LeaseDuration, Message, MessageType, ReplicaId};
use engine::StagedCheckpoint;
use net::link::{Link, LinkError};
use net::{BoundedListener, Stream, StreamListener};
use parking_lot::Mutex;
use shard_api::{Access, Secret, Token};
use shell::backoff::Backoff;
use shell::blocking::{self, Interrupted};
use shell::memory::{MemoryBudget, Reservation};
use shell::rng::OsRng;
use store::StoreError;
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, watch};
use tokio::time::{sleep, timeout};

use super::compression::Decompressor;
use super::send_queue::entry_bytes;
use super::storage::{LogRead, ReplicaStorage, SnapshotFiles};
use super::wire::{Frame, MalformedFrame, Report};
use crate::config::{Config, ReplicaAssignment, ReplicaConfig};
use crate::encryption::{self, TLS_REQUIRED};

/// Limit on inbound connections, well above what a group needs.
const MAX_CONNECTIONS: usize = 64;
/// Connections are not read while more than this waits for the Raft loop.
const MAX_RECEIVED_BYTES: usize = 4 << 20;
/// Timeout for a welcome or a report, which detects half-open connections.
pub(super) const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout during a snapshot transfer, in which both sides wait for their disks.
pub(super) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// The initial and the maximum delay between connection attempts.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(200));

/// An input to the Raft loop.
pub(super) enum Event {
    /// A Raft message from a peer, and the memory of its entries.
    Raft(Message, Reservation),
    /// The leader of this term is running.
    Keepalive(u64),
    /// A `MsgSnapshot` whose files have all arrived.
    SnapshotReceived(Message, Box<dyn StagedCheckpoint>),
    /// Connected to a host's replica, which receives the frames sent on this channel.
    Connected(String, ReplicaId, mpsc::UnboundedSender<Bytes>),
    Reported(String, Report),
    /// The connection to this host was lost.
    Disconnected(String),
    /// Progress of the snapshot transfer to a replica, in percent.
    SnapshotProgress(ReplicaId, u8),
    /// The snapshot transfer to a replica has ended; `true` if it succeeded.
    SnapshotFinished(ReplicaId, bool),
    /// A read of the flushed log, for which a follower waits, has ended.
    LogRead(LogRead),
    /// The process should exit.
    Stop,
    /// The shard has replied to its last command.
    Drained,
}

/// Opens connections to the replicas of one group.
#[derive(Clone)]
pub(super) struct Dialer {
    pub(super) group: u64,
    pub(super) access: Access,
}

impl Dialer {
    /// Connects to a host's replica and performs the handshake.
    pub(super) async fn connect(
        &self,
        host: &str,
        address: &str,
    ) -> Result<(Link, ReplicaId), PeerError> {
        let connecting = timeout(PEER_TIMEOUT, self.access.tls.connect_stream(address));
        let stream = connecting.await.map_err(|_| PeerError::Timeout)?;
        let mut link = Link::from_stream(stream.map_err(LinkError::from)?);
        let addressee = ReplicaAssignment { group: self.group, host: host.to_owned() };
        link.send(
            Frame::Greeting(addressee, self.access.token.as_ref().map(Token::primary)).encode(),
        );
        match next_frame(&mut link, PEER_TIMEOUT).await? {
            Frame::Welcome(replica) => Ok((link, replica)),
            _ => Err(MalformedFrame.into()),
        }
    }
}

/// State shared by all connections of a replica.
pub(super) struct Links {
    id: ReplicaId,
    pub(super) assignment: ReplicaAssignment,
    pub(super) dialer: Dialer,
    /// The lease that this replica announces to its peers as leader.
    pub(super) lease: Option<LeaseDuration>,
    /// How much longer than [`PEER_TIMEOUT`] a report may take, because disks are slow.
    pub(super) timeout_margin: Mutex<Duration>,
    /// Replication is charged to this budget but never waits for it, because commits free it.
    pub(super) memory: MemoryBudget,
    /// The part of `memory` for messages that the Raft loop has yet to store.
    pub(super) received: MemoryBudget,
    pub(super) files: SnapshotFiles,
    /// This replica's latest report. Each update is sent on all inbound connections.
    pub(super) report: watch::Sender<Report>,
    /// Why the latest snapshot offer was refused, if it was.
    pub(super) snapshot_error: Mutex<Option<io::Error>>,
    /// Notified on each inbound connection, so that a returning peer is redialled at once.
    peer_connected: Notify,
    events: mpsc::UnboundedSender<Event>,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum PeerError {
    #[error(transparent)]
    Link(#[from] LinkError),
    #[error(transparent)]
    MalformedFrame(#[from] MalformedFrame),
    #[error("refused: {0}")]
    Refused(String),
    #[error("timed out")]
    Timeout,
    #[error(transparent)]
    Read(#[from] StoreError),
    #[error(transparent)]
    Write(#[from] io::Error),
    #[error(transparent)]
    Interrupted(#[from] Interrupted),
}

impl PeerError {
    /// Whether the peer was reached, but the TLS handshake or the greeting failed.
    fn is_handshake_failure(&self) -> bool {
        match self {
            Self::Link(LinkError::Io(error)) => error.kind() == io::ErrorKind::InvalidData,
            _ => matches!(self, Self::Refused(_) | Self::MalformedFrame(_)),
        }
    }
}

impl Links {
    pub(super) fn new(
        config: &Config,
        replication: &ReplicaConfig,
        disk: &ReplicaStorage,
        events: mpsc::UnboundedSender<Event>,
    ) -> Self {
        let assignment = replication.assignment.clone();
        Self {
            id: disk.id(),
            dialer: Dialer { group: assignment.group, access: config.access.clone() },
            assignment,
            lease: config.lease,
            timeout_margin: Mutex::default(),
            memory: config.memory.shared.clone(),
            received: config.memory.shared.part(MAX_RECEIVED_BYTES),
            files: disk.files(),
            report: watch::Sender::default(),
            snapshot_error: Mutex::default(),
            peer_connected: Notify::new(),
            events,
        }
    }

    pub(super) fn notify(&self, event: Event) {
        // The receiver lives as long as the process.
        let _ = self.events.send(event);
    }

    /// Maintains the outbound connection to a host's replica, reconnecting with backoff.
    pub(super) async fn maintain_connection(self: Arc<Self>, host: String, address: String) {
        let mut backoff = BACKOFF;
        let mut is_logged = false;
        let mut is_replacing = false;
        loop {
            let connected = self.dialer.connect(&host, &address).await;
            if std::mem::take(&mut is_replacing) && connected.is_err() {
                self.notify(Event::Disconnected(host.clone()));
            }
            match connected {
                Ok((mut link, replica)) => {
                    backoff.reset();
                    is_logged = false;
                    self.notify(Event::Connected(host.clone(), replica, link.sender()));
                    is_replacing = self.forward_reports(&host, &mut link).await;
                    if !is_replacing {
                        link.abort();
                        self.notify(Event::Disconnected(host.clone()));
                    }
                }
                Err(error) if error.is_handshake_failure() && !is_logged => {
                    is_logged = true;
                    tracing::warn!(host, address, %error, "handshake with a peer failed");
                }
                // A briefly unreachable replica is not worth logging.
                Err(_) => {}
            }
            let _ = timeout(backoff.next_jittered(&OsRng), self.peer_connected.notified()).await;
        }
    }

    /// Forwards a peer's reports until the connection ends. Returns `true` if the peer has asked
    /// for TLS. The Raft loop can then keep sending on this connection until the next one is up.
    async fn forward_reports(&self, host: &str, link: &mut Link) -> bool {
        loop {
            let mut frame = next_frame(link, PEER_TIMEOUT).await;
            if matches!(frame, Err(PeerError::Timeout)) {
                let timeout_margin = *self.timeout_margin.lock();
                frame = next_frame(link, timeout_margin).await;
            }
            match frame {
                Ok(Frame::Report(report)) => self.notify(Event::Reported(host.to_owned(), report)),
                Err(PeerError::Refused(reason)) => return reason == TLS_REQUIRED,
                _ => return false,
            }
        }
    }

    pub(super) async fn listen(self: Arc<Self>, listener: StreamListener) {
        let mut listener = BoundedListener::new(listener, "replication", MAX_CONNECTIONS);
        loop {
            let (stream, slot) = listener.accept().await;
            shell::task::spawn(Arc::clone(&self).accept(stream, slot));
        }
    }

    /// Serves an inbound connection until it ends.
    async fn accept(self: Arc<Self>, stream: Stream, mut slot: OwnedSemaphorePermit) {
        let (tls, refusal) = (&self.dialer.access.tls, |reason| Frame::Refused(reason).encode());
        let Some(stream) = encryption::accept_peer(tls, stream, &mut slot, refusal).await else {
            return;
        };
        let is_plaintext = stream.is_plaintext_tcp();
        let mut link = Link::from_stream(stream);
        let frames = link.sender();
        let plaintext_ends = async {
            tls.plaintext_ends().await;
            let _ = frames.send(refusal(TLS_REQUIRED.to_owned()));
            // Keep receiving while the peer reconnects, so that replication does not pause.
            sleep(PEER_TIMEOUT).await;
        };
        tokio::select! {
            served = self.serve(&mut link) => if let Err(error) = served {
                tracing::debug!(%error, "inbound connection from a peer closed");
                let _ = frames.send(refusal(error.to_string()));
            },
            () = plaintext_ends, if is_plaintext => {}
        }
    }

    async fn serve(&self, link: &mut Link) -> Result<(), PeerError> {
        if let Err(reason) =
            admit(&next_frame(link, PEER_TIMEOUT).await?, &self.assignment, &self.dialer.access)
        {
            link.send(Frame::Refused(reason.to_owned()).encode());
            return Ok(());
        }
        link.send(Frame::Welcome(self.id).encode());
        link.allow_long_frames();
        self.peer_connected.notify_waiters();
        let mut report = self.report.subscribe();
        report.mark_changed();
        let mut decompressor = Decompressor::default();
        loop {
            let frame = tokio::select! {
                frame = link.next() => Frame::decode(decompressor.decompress(frame?)?)?,
                Ok(()) = report.changed() => {
                    link.send(Frame::Report(*report.borrow_and_update()).encode());
                    continue;
                }
            };
            match frame {
                Frame::Raft(message) if message.msg_type != MessageType::MsgSnapshot => {
                    let memory = self.received.charge(entry_bytes(&message.entries));
                    self.notify(Event::Raft(message, memory));
                    self.received.wait_while_overdrawn().await;
                }
                Frame::Keepalive(term) => self.notify(Event::Keepalive(term)),
                Frame::Offer(n_bytes) => return self.receive_snapshot(link, n_bytes).await,
                _ => return Err(MalformedFrame.into()),
            }
        }
    }

    async fn receive_snapshot(&self, link: &mut Link, n_bytes: u64) -> Result<(), PeerError> {
        let files = self.files.clone();
        let staging = blocking::run(move || files.stage(n_bytes)).await?;
        let copy = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
        *self.snapshot_error.lock() = staging.as_ref().err().map(copy);
        let mut staging = staging?;
        let message = loop {
            link.send(Frame::Ack.encode());
            match next_frame(link, SNAPSHOT_TIMEOUT).await? {
                Frame::Chunk(chunk) => {
                    staging = blocking::run(move || staging.add(chunk).map(|()| staging)).await??;
                }
                Frame::Raft(message) => break message,
                _ => return Err(MalformedFrame.into()),
            }
        };
        let staging = blocking::run(move || staging.finish().map(|()| staging)).await??;
        self.notify(Event::SnapshotReceived(message, staging));
        Ok(())
    }
}

/// Reads the next frame. A timeout or a refusal is an error.
pub(super) async fn next_frame(link: &mut Link, limit: Duration) -> Result<Frame, PeerError> {
    match Frame::decode(timeout(limit, link.next()).await.map_err(|_| PeerError::Timeout)??)? {
        Frame::Refused(reason) => Err(PeerError::Refused(reason)),
        frame => Ok(frame),
    }
}

/// Checks that a connection's first frame is an authorized greeting addressed to this replica.
fn admit(
    first: &Frame,
    assignment: &ReplicaAssignment,
    access: &Access,
) -> Result<(), &'static str> {
    match first {
        Frame::Greeting(_, token) if !access.admits(token.as_ref().map(Secret::reveal)) => {
            Err("wrong token; start all replicas with the same --token-file")
        }
        Frame::Greeting(addressee, _) if addressee == assignment => Ok(()),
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
        let access = Access { token: token("t0ken").map(Token::from), ..Access::default() };
        let assignment = |group, host: &str| ReplicaAssignment { group, host: host.to_owned() };
        let admit = |frame| admit(&frame, &assignment(5, "kv-0"), &access);
        assert_eq!(admit(Frame::Greeting(assignment(5, "kv-0"), token("t0ken"))), Ok(()));
        for (frame, reason) in [
            (Frame::Greeting(assignment(5, "kv-0"), token("other")), "--token-file"),
            (Frame::Greeting(assignment(5, "kv-0"), None), "--token-file"),
            (Frame::Greeting(assignment(6, "kv-0"), token("t0ken")), "another shard or host"),
            (Frame::Greeting(assignment(5, "kv-1"), token("t0ken")), "another shard or host"),
            (Frame::Ack, "a greeting"),
        ] {
            let refused = admit(frame).expect_err(reason);
            assert!(refused.contains(reason), "{refused}");
        }
    }
}
