//! Shell. The leader's side of a snapshot transfer. It streams a checkpoint within the shard's rate
//! limit, and pauses half of the time while the shard is serving clients.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::Message;
use engine::Piece;
use net::link::{Link, LinkError};
use shell::blocking;
use tokio::time::{Instant, sleep};

use super::links::{Broken, Event, Links, MAX_FILL_SILENCE, next};
use super::storage::CopiedEngine;
use super::wire::{Frame, Malformed};
use crate::admin::CopyApi;

/// Chunks in flight. Several are needed to keep both disks and the network busy.
const MAX_UNCONFIRMED: usize = 4;
/// Delay before a retry, because every attempt flushes a memtable.
const RETRY_PAUSE: Duration = Duration::from_secs(3);
/// The longest single pause, so that the receiver does not time out.
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// One attempt to send a snapshot to a replica.
pub(super) struct Fill {
    pub(super) links: Arc<Links>,
    pub(super) engine: Arc<CopiedEngine>,
    pub(super) api: CopyApi,
    pub(super) host: String,
    pub(super) address: String,
    /// The `MsgSnapshot` from raft-rs, which is sent after the files.
    pub(super) message: Message,
}

impl Fill {
    pub(super) async fn run(self) {
        let (host, began) = (&self.host, Instant::now());
        let sent = self.send().await;
        match &sent {
            Ok(n_bytes) => {
                tracing::info!(host, n_bytes, took = ?began.elapsed(), "sent a snapshot")
            }
            Err(error) => {
                tracing::warn!(host, %error, "snapshot transfer failed; retrying");
                sleep(RETRY_PAUSE).await;
            }
        }
        self.links.tell(Event::Filled(self.message.to, sent.is_ok()));
    }

    async fn send(&self) -> Result<u64, Broken> {
        let (mut link, copy) = self.links.greet(&self.host, &self.address).await?;
        if copy != self.message.to {
            return Err(Broken::Refused("the host now has a different replica".to_owned()));
        }
        let files = self.links.files.clone();
        link.send(Frame::Offer(files.n_bytes()).encode());
        taken(&mut link).await?;
        let mut checkpoint = blocking::run(move || files.checkpoint()).await??;
        let (mut n_sent, mut n_unconfirmed, n_bytes) = (0, 0, checkpoint.n_bytes.max(1));
        loop {
            let (files, mut began, load) = (self.links.files.clone(), Instant::now(), self.load());
            let piece;
            (piece, checkpoint) =
                blocking::run(move || (files.read(&mut checkpoint), checkpoint)).await?;
            let Some(Piece { path, bytes }) = piece? else { break };
            // Send at most one second's worth at a time, so that a low rate stays smooth.
            let part_bytes = self.rate().and_then(|rate| usize::try_from(rate).ok());
            for part in bytes.chunks(part_bytes.unwrap_or(usize::MAX).max(1)) {
                let piece = |bytes| Piece { path: path.clone(), bytes };
                let (rate, mut turn) = (self.rate(), self.reserve(part.len()));
                while turn > Instant::now() + MAX_PAUSE {
                    sleep(MAX_PAUSE).await;
                    // Send a keepalive: other transfers may use up the rate for a long time.
                    send_piece(&mut link, piece(Bytes::new()), &mut n_unconfirmed).await?;
                    if self.rate() != rate {
                        turn = Instant::now();
                    }
                }
                let wait = turn.saturating_duration_since(Instant::now());
                if !wait.is_zero() {
                    sleep(wait).await;
                    began = Instant::now();
                }
                send_piece(&mut link, piece(bytes.slice_ref(part)), &mut n_unconfirmed).await?;
                n_sent += part.len() as u64;
                self.api.metrics.fill_bytes.inc_by(part.len() as u64);
                self.links.tell(Event::Filling(copy, (n_sent * 100 / n_bytes).min(100) as u8));
                let rest = rest(began.elapsed(), self.load() != load);
                if !rest.is_zero() {
                    sleep(rest).await;
                }
                began = Instant::now();
            }
        }
        link.send(Frame::Said(self.message.clone()).encode());
        // The receiver restarts to install the snapshot. Raft finds out whether that succeeded.
        loop {
            match taken(&mut link).await {
                Err(Broken::Link(LinkError::Ended)) => return Ok(n_sent),
                confirmed => confirmed?,
            }
        }
    }

    /// The shard's transfer rate limit in bytes per second, if any.
    fn rate(&self) -> Option<u64> {
        self.api.roster.borrow().max_bytes_per_second
    }

    /// Charges bytes to the shard's rate limit, and returns when they may be sent. Handoffs wait
    /// until nothing is owed, so charging in advance gives snapshots priority over them.
    fn reserve(&self, n_bytes: usize) -> Instant {
        let (limit, now) = (&self.api.rate_limit, Instant::now());
        let Some(rate) = self.rate() else { return now };
        let turn = now + limit.owed(rate, now);
        limit.charge(n_bytes as u64, rate, now);
        turn
    }

    /// Counters that change with every read and commit, to detect client activity.
    fn load(&self) -> (u64, u64) {
        (self.engine.reads.count(), self.api.metrics.entries.get())
    }
}

/// How long to pause after sending a chunk, given the time that it took.
fn rest(took: Duration, has_clients: bool) -> Duration {
    if has_clients { took.min(MAX_PAUSE) } else { Duration::ZERO }
}

async fn send_piece(
    link: &mut Link,
    piece: Piece,
    n_unconfirmed: &mut usize,
) -> Result<(), Broken> {
    link.send(Frame::Piece(piece).encode());
    if *n_unconfirmed == MAX_UNCONFIRMED {
        return taken(link).await;
    }
    *n_unconfirmed += 1;
    Ok(())
}

async fn taken(link: &mut Link) -> Result<(), Broken> {
    loop {
        match next(link, MAX_FILL_SILENCE).await? {
            Frame::Taken => return Ok(()),
            Frame::Report(_) => {}
            _ => return Err(Malformed.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_transfer_pauses_only_under_client_load() {
        let rest = |ms, has_clients| rest(Duration::from_millis(ms), has_clients).as_millis();
        assert_eq!([rest(5, false), rest(5, true), rest(9_000, true)], [0, 5, 1_000]);
    }
}
