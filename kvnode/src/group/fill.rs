//! Shell. The leader's side of filling another copy: it sends its files, as fast as the disks go,
//! and half of the time while it has clients.

use std::sync::Arc;
use std::time::Duration;

use copies::Message;
use shell::blocking;
use tokio::time::{Instant, sleep};

use super::links::{Broken, Event, Links, MAX_FILL_SILENCE, next};
use super::wire::{Frame, Malformed};
use crate::admin::CopyApi;
use crate::store::{CopiedEngine, Piece};
use crate::transfer::{Link, LinkError};

/// Pieces that are on their way, so that both disks and the network work at the same time.
const MAX_UNCONFIRMED: usize = 4;
/// Before the next attempt: each has a memtable written out.
const RETRY_PAUSE: Duration = Duration::from_secs(3);

/// One attempt to fill a copy.
pub(super) struct Fill {
    pub(super) links: Arc<Links>,
    pub(super) engine: Arc<CopiedEngine>,
    pub(super) api: CopyApi,
    pub(super) host: String,
    pub(super) address: String,
    /// What the library says to that copy once it has the files.
    pub(super) message: Message,
}

impl Fill {
    pub(super) async fn run(self) {
        let (host, began) = (&self.host, Instant::now());
        let sent = self.send().await;
        match &sent {
            Ok(n_bytes) => tracing::info!(host, n_bytes, took = ?began.elapsed(), "filled a copy"),
            Err(error) => {
                tracing::warn!(host, %error, "a copy was not filled; trying again");
                sleep(RETRY_PAUSE).await;
            }
        }
        self.links.tell(Event::Filled(self.message.to, sent.is_ok()));
    }

    async fn send(&self) -> Result<u64, Broken> {
        let (mut link, copy) = self.links.greet(&self.host, &self.address).await?;
        if copy != self.message.to {
            return Err(Broken::Refused("it is another copy by now".to_owned()));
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
            let rate = self.api.roster.borrow().max_bytes_per_second.unwrap_or(u64::MAX).max(1);
            // However low the rate, the other side hears something each second.
            for part in bytes.chunks(usize::try_from(rate).unwrap_or(usize::MAX)) {
                let piece = Piece { path: path.clone(), bytes: bytes.slice_ref(part) };
                link.send(Frame::Piece(piece).encode());
                if n_unconfirmed == MAX_UNCONFIRMED {
                    taken(&mut link).await?;
                } else {
                    n_unconfirmed += 1;
                }
                n_sent += part.len() as u64;
                self.api.metrics.fill_bytes.inc_by(part.len() as u64);
                self.links.tell(Event::Filling(copy, (n_sent * 100 / n_bytes).min(100) as u8));
                let rest = rest(began.elapsed(), self.load() != load, part.len(), rate);
                if !rest.is_zero() {
                    sleep(rest).await;
                }
                began = Instant::now();
            }
        }
        link.send(Frame::Said(self.message.clone()).encode());
        // The other side begins anew with the files. Whether it has them the library finds out.
        loop {
            match taken(&mut link).await {
                Err(Broken::Link(LinkError::Ended)) => return Ok(n_sent),
                confirmed => confirmed?,
            }
        }
    }

    /// Differs after each read and commit of the server.
    fn load(&self) -> (u64, u64) {
        (self.engine.reads.count(), self.api.metrics.entries.get())
    }
}

/// How long to rest after so many bytes that `took` so long.
fn rest(took: Duration, has_clients: bool, n_bytes: usize, bytes_per_second: u64) -> Duration {
    const MAX_REST: Duration = Duration::from_secs(1);
    let by_rate = Duration::from_secs_f64(n_bytes as f64 / bytes_per_second as f64);
    let for_clients = if has_clients { took.min(MAX_REST) } else { Duration::ZERO };
    by_rate.saturating_sub(took).max(for_clients)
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
    fn filling_leaves_time_to_clients_and_keeps_to_the_rate() {
        let rest = |ms, has_clients, rate| {
            rest(Duration::from_millis(ms), has_clients, 1_000, rate).as_millis()
        };
        assert_eq!([rest(5, false, u64::MAX), rest(5, true, u64::MAX)], [0, 5]);
        assert_eq!([rest(5, true, 2_000), rest(9_000, true, 2_000)], [495, 1_000]);
    }
}
