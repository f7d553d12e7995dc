//! Shell. A feed without subscriptions, over which a shard relays messages between routers.

use std::future::poll_fn;
use std::io;
use std::time::Duration;

use bytes::BytesMut;
use router_protocol::feed::{self, Event, Request};
use shell::rng::{OsRng, Rng as _};
use tokio::time::{Instant, sleep_until, timeout};

use super::{ShardConnection, unexpected_reply};
use crate::Config;

/// How often the feed checks that its shard responds.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Messages share a write until it has this many bytes.
const BATCH_BYTES: usize = 64 << 10;

/// One connection. After an error, it must be dropped.
pub(crate) struct RelayFeed<'a> {
    connection: ShardConnection,
    config: &'a Config,
    output: BytesMut,
    /// How long the shard may be silent, beyond the interval between heartbeats.
    patience: Duration,
    heard_at: Instant,
    heartbeat_at: Instant,
}

impl<'a> RelayFeed<'a> {
    pub(crate) fn open(
        connection: ShardConnection,
        config: &'a Config,
        patience: Duration,
    ) -> Self {
        let mut output = BytesMut::from(&feed::open(OsRng.next_u64()).raw()[..]);
        output.extend_from_slice(&Request::Start(None).encode());
        let heard_at = Instant::now();
        let heartbeat_at = heard_at + HEARTBEAT_INTERVAL;
        Self { connection, config, output, patience, heard_at, heartbeat_at }
    }

    pub(crate) fn push(&mut self, request: &Request) {
        self.output.extend_from_slice(&request.encode());
    }

    /// Whether another request should join the next write.
    pub(crate) fn has_room(&self) -> bool {
        self.output.len() < BATCH_BYTES
    }

    /// Writes the requests. A shard keeps reading a feed while it writes, so this cannot deadlock.
    pub(crate) async fn flush(&mut self) -> io::Result<()> {
        if self.output.is_empty() {
            return Ok(());
        }
        let output = std::mem::take(&mut self.output);
        timeout(self.config.shard_timeout, self.connection.send(&output)).await?
    }

    /// Returns the next event, or `None` once it has queued a heartbeat. It can be cancelled.
    pub(crate) async fn receive(&mut self) -> io::Result<Option<Event>> {
        loop {
            let ShardConnection { decoder, input, .. } = &mut self.connection;
            if let Some(frame) = decoder.decode(input).map_err(io::Error::other)? {
                return Event::parse(&frame).map(Some).ok_or_else(|| unexpected_reply(&frame));
            }
            tokio::select! {
                biased;
                read = poll_fn(|cx| self.connection.poll_read(false, cx)) => {
                    read?;
                    self.heard_at = Instant::now();
                    if self.heard_at < self.heartbeat_at {
                        continue;
                    }
                }
                () = sleep_until(self.heartbeat_at) => {}
            }
            if self.heartbeat_at > self.heard_at + HEARTBEAT_INTERVAL + self.patience {
                return Err(io::ErrorKind::TimedOut.into());
            }
            if self.connection.awaits_upgrade(&self.config.access.tls) {
                return Err(io::Error::other("reconnecting with TLS"));
            }
            self.heartbeat_at = Instant::now() + HEARTBEAT_INTERVAL;
            self.push(&Request::Sync(0));
            return Ok(None);
        }
    }
}
