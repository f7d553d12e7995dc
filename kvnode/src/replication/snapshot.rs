//! Shell. The leader's side of a snapshot transfer. It streams a checkpoint within the shard's rate
//! limit, and pauses half of the time while the shard is serving clients.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::Message;
use engine::CheckpointChunk;
use net::link::{Link, LinkError};
use shell::blocking;
use tokio::time::{Instant, sleep};

use super::links::{Event, Links, PeerError, SNAPSHOT_TIMEOUT, next_frame};
use super::storage::ReplicatedEngine;
use super::wire::{Frame, MalformedFrame};
use crate::admin::ReplicaApi;

/// Maximum number of chunks in flight. Several keep both disks and the network busy.
const MAX_UNACKED_CHUNKS: usize = 4;
/// The memory of those chunks, of one MiB each, and of the next one before and after encoding.
const TRANSFER_BYTES: usize = (MAX_UNACKED_CHUNKS + 2) << 20;
/// Delay before a retry. It is long because every attempt flushes a memtable.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// The longest single pause, so that the receiver does not time out.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// One attempt to send a snapshot to a replica.
pub(super) struct SnapshotSender {
    pub(super) links: Arc<Links>,
    pub(super) engine: Arc<ReplicatedEngine>,
    pub(super) api: ReplicaApi,
    pub(super) host: String,
    pub(super) address: String,
    /// The `MsgSnapshot` from raft-rs, which is sent after the files.
    pub(super) message: Message,
}

impl SnapshotSender {
    pub(super) async fn run(self) {
        let (host, started) = (&self.host, Instant::now());
        let sent = self.send().await;
        match &sent {
            Ok(n_bytes) => {
                tracing::info!(host, n_bytes, took = ?started.elapsed(), "sent a snapshot");
            }
            Err(error) => {
                tracing::warn!(host, %error, "snapshot transfer failed; retrying");
                sleep(RETRY_DELAY).await;
            }
        }
        self.links.notify(Event::SnapshotFinished(self.message.to, sent.is_ok()));
    }

    async fn send(&self) -> Result<u64, PeerError> {
        let (mut link, replica) = self.links.dialer.connect(&self.host, &self.address).await?;
        if replica != self.message.to {
            return Err(PeerError::Refused("the host now has a different replica".to_owned()));
        }
        let files = self.links.files.clone();
        link.send(Frame::Offer(files.n_bytes()).encode());
        wait_for_ack(&mut link).await?;
        let _memory = self.links.memory.charge(TRANSFER_BYTES);
        let mut checkpoint = blocking::run(move || files.checkpoint()).await??;
        let (mut n_sent, mut n_unacked, n_bytes) = (0, 0, checkpoint.n_bytes().max(1));
        loop {
            let (files, mut started, load) =
                (self.links.files.clone(), Instant::now(), self.activity_counters());
            let chunk;
            (chunk, checkpoint) =
                blocking::run(move || (files.read(&mut *checkpoint), checkpoint)).await?;
            let Some(CheckpointChunk { path, bytes }) = chunk? else { break };
            // Send at most one second's worth at a time, so that a low rate stays smooth.
            let part_bytes = self.rate().and_then(|rate| usize::try_from(rate).ok());
            for part in bytes.chunks(part_bytes.unwrap_or(usize::MAX).max(1)) {
                let chunk = |bytes| CheckpointChunk { path: path.clone(), bytes };
                let (rate, mut send_at) = (self.rate(), self.reserve(part.len()));
                while send_at > Instant::now() + MAX_PAUSE {
                    sleep(MAX_PAUSE).await;
                    // Send a keepalive: other transfers may use up the rate for a long time.
                    send_chunk(&mut link, chunk(Bytes::new()), &mut n_unacked).await?;
                    if self.rate() != rate {
                        send_at = Instant::now();
                    }
                }
                let wait = send_at.saturating_duration_since(Instant::now());
                if !wait.is_zero() {
                    sleep(wait).await;
                    started = Instant::now();
                }
                send_chunk(&mut link, chunk(bytes.slice_ref(part)), &mut n_unacked).await?;
                n_sent += part.len() as u64;
                self.api.metrics.snapshot_bytes.inc_by(part.len() as u64);
                self.links.notify(Event::SnapshotProgress(
                    replica,
                    (n_sent * 100 / n_bytes).min(100) as u8,
                ));
                let pause = pause(started.elapsed(), self.activity_counters() != load);
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                started = Instant::now();
            }
        }
        link.send(Frame::Raft(self.message.clone()).encode());
        // The receiver restarts to install the snapshot. Raft finds out whether that succeeded.
        loop {
            match wait_for_ack(&mut link).await {
                Err(PeerError::Link(LinkError::Closed)) => return Ok(n_sent),
                result => result?,
            }
        }
    }

    /// The shard's transfer rate limit in bytes per second, if any.
    fn rate(&self) -> Option<u64> {
        self.api.membership.borrow().max_bytes_per_second
    }

    /// Charges bytes to the shard's rate limit, and returns when they may be sent. Handoffs wait
    /// until nothing is owed, so charging in advance gives snapshots priority over them.
    fn reserve(&self, n_bytes: usize) -> Instant {
        let (limit, now) = (&self.api.rate_limit, Instant::now());
        let Some(rate) = self.rate() else { return now };
        let send_at = now + limit.owed(rate, now);
        limit.charge(n_bytes as u64, rate, now);
        send_at
    }

    /// Counters that change with every read and commit, to detect client activity.
    fn activity_counters(&self) -> (u64, u64) {
        (self.engine.reads.count(), self.api.metrics.entries.get())
    }
}

/// How long to pause after sending a chunk, given the time that it took.
fn pause(took: Duration, has_clients: bool) -> Duration {
    if has_clients { took.min(MAX_PAUSE) } else { Duration::ZERO }
}

async fn send_chunk(
    link: &mut Link,
    chunk: CheckpointChunk,
    n_unacked: &mut usize,
) -> Result<(), PeerError> {
    link.send(Frame::Chunk(chunk).encode());
    if *n_unacked == MAX_UNACKED_CHUNKS {
        return wait_for_ack(link).await;
    }
    *n_unacked += 1;
    Ok(())
}

async fn wait_for_ack(link: &mut Link) -> Result<(), PeerError> {
    loop {
        match next_frame(link, SNAPSHOT_TIMEOUT).await? {
            Frame::Ack => return Ok(()),
            Frame::Report(_) => {}
            _ => return Err(MalformedFrame.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_pauses_only_under_client_load() {
        let pause = |ms, has_clients| pause(Duration::from_millis(ms), has_clients).as_millis();
        assert_eq!([pause(5, false), pause(5, true), pause(9_000, true)], [0, 5, 1_000]);
    }
}
