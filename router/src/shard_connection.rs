//! Shell. Dials a shard, performs the router handshake, opens a session, and reconnects.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use net::{Stream, Tls};
use receipts::{Acknowledgement, RouterSession, SessionId};
use resp::redis::ErrorKind;
use resp::{Command, Limits, ReplyDecoder};
use router_protocol::{Hello, Welcome};
use shard_api::{Secret, Token};
use shell::backoff::Backoff;
use shell::rng::{OsRng, Rng as _};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep, timeout};

use crate::Config;
use crate::routing::table::ShardInfo;
use crate::terms::{HighestTerm, Terms};

mod relayed;

pub(crate) use relayed::RelayFeed;

/// Buffer space reserved for each read.
const READ_BYTES: usize = 64 * 1024;
/// The room behind a long string in its buffer, for the short elements that usually follow.
pub(crate) const SPARE_BYTES: usize = 1024;
/// How long a shard may be unreachable without a warning, as it is during a planned restart.
const RESTART_GRACE: Duration = Duration::from_secs(5);
/// The longest delay after a refused connection. Such an attempt costs little, and a restarted
/// replica may become leader at the same address, which leaves the routing table unchanged.
const MAX_DELAY_AFTER_REFUSAL: Duration = Duration::from_millis(100);

/// Opens successive connections to a shard.
pub(crate) struct Dialer<'a> {
    config: &'a Config,
    terms: &'a Terms,
    reply_limits: Limits,
    backoff: Backoff,
    logged: LoggedFailures,
    /// Whether [`Self::connect`] opens a session on each connection, as writes need (ADR 62).
    pub(crate) opens_sessions: bool,
    /// The longest delay before the next attempt.
    pub(crate) max_delay: Duration,
}

impl<'a> Dialer<'a> {
    pub(crate) fn new(
        config: &'a Config,
        terms: &'a Terms,
        reply_limits: Limits,
        backoff: Backoff,
    ) -> Self {
        let (logged, max_delay) = (LoggedFailures::default(), Duration::ZERO);
        Self { config, terms, reply_limits, backoff, logged, opens_sessions: false, max_delay }
    }

    /// Dials until it succeeds, with a delay before all but the dialer's first attempt. It can be
    /// cancelled. `on_failure` learns of each failure, and whether that is worth logging.
    pub(crate) async fn connect(
        &mut self,
        shard: &ShardInfo,
        cluster: &str,
        mut on_failure: impl FnMut(&io::Error, bool),
    ) -> ShardConnection {
        loop {
            let max_delay = std::mem::replace(&mut self.max_delay, Duration::MAX);
            if !max_delay.is_zero() {
                sleep(self.next_delay().min(max_delay)).await;
            }
            let error = match self.open(shard, cluster).await {
                Ok(connection) => return connection,
                Err(error) => error,
            };
            if error.kind() == io::ErrorKind::ConnectionRefused {
                self.max_delay = MAX_DELAY_AFTER_REFUSAL;
            }
            on_failure(&error, self.should_log(&error));
        }
    }

    /// Connects, and opens a session if one is wanted.
    async fn open(&self, shard: &ShardInfo, cluster: &str) -> io::Result<ShardConnection> {
        // A shard whose disk hangs can still serve reads, so do not wait for its commit again.
        for awaits_commit in [true, false] {
            let mut connection = self.dial(shard, cluster).await?;
            connection.session =
                self.opens_sessions.then(|| RouterSession::new(SessionId(OsRng.next_u64())));
            let next = connection.n_calls;
            let opening = connection.session.as_mut().and_then(|it| it.acknowledge(next, next));
            let Some(opening) = opening else { return Ok(connection) };
            let opening = Acknowledgement { awaits_commit, ..opening }.command();
            if let Ok(reply) = timeout(self.config.shard_timeout, connection.call(&opening)).await {
                let reply = reply?;
                let is_open = reply.starts_with(b"+");
                return if is_open { Ok(connection) } else { Err(unexpected_reply(&reply)) };
            }
        }
        Err(io::ErrorKind::TimedOut.into())
    }

    /// Makes one attempt to connect to a shard of the cluster with this ID.
    async fn dial(&self, shard: &ShardInfo, cluster: &str) -> io::Result<ShardConnection> {
        timeout(self.config.shard_timeout, self.dial_without_timeout(shard, cluster)).await?
    }

    /// Makes one attempt, for a caller that has a timeout of its own.
    pub(crate) async fn dial_without_timeout(
        &self,
        shard: &ShardInfo,
        cluster: &str,
    ) -> io::Result<ShardConnection> {
        let highest_term = self.terms.of(&shard.name);
        ShardConnection::open(shard, cluster, self.config, highest_term, self.reply_limits).await
    }

    /// How long to wait before the next attempt. The delay grows with each call.
    pub(crate) fn next_delay(&mut self) -> Duration {
        self.backoff.next_jittered(&OsRng)
    }

    /// Records a failure, and returns whether to log it. Each kind is logged once, as soon as a
    /// restart of the shard cannot explain it.
    pub(crate) fn should_log(&mut self, error: &io::Error) -> bool {
        self.logged.insert_at(error, Instant::now())
    }

    /// Forgets the failures so far, because a connection has worked or the shard has moved.
    pub(crate) fn reset(&mut self) {
        self.backoff.reset();
        self.logged = LoggedFailures::default();
    }
}

/// A connection to a shard that has completed the handshake.
pub(crate) struct ShardConnection {
    pub(crate) stream: Stream,
    pub(crate) decoder: ReplyDecoder,
    pub(crate) input: BytesMut,
    pub(crate) welcome: Welcome,
    /// The session under which its writes get receipts.
    pub(crate) session: Option<RouterSession>,
    /// How many commands [`Self::call`] has sent.
    pub(crate) n_calls: u64,
    highest_term: Arc<HighestTerm>,
}

impl ShardConnection {
    /// Connects, and verifies that the shard has the expected cluster ID and incarnation.
    async fn open(
        shard: &ShardInfo,
        cluster: &str,
        config: &Config,
        highest_term: Arc<HighestTerm>,
        limits: Limits,
    ) -> io::Result<Self> {
        let access = &config.access;
        let Some(incarnation) = shard.incarnation else {
            return Err(io::Error::other("the shard's incarnation is not known yet"));
        };
        let stream = access.tls.connect_stream(&shard.address).await?;
        let welcome = Welcome::default();
        let (decoder, input) = (ReplyDecoder::new(limits), BytesMut::new());
        let mut connection =
            Self { stream, decoder, input, welcome, session: None, n_calls: 0, highest_term };
        let incarnation = incarnation.to_string();
        let token = access.token.as_ref().map(Token::primary);
        let hello = Hello {
            cluster: cluster.as_bytes(),
            incarnation: incarnation.as_bytes(),
            token: token.as_ref().map(Secret::reveal),
            max_value_bytes: config.value_bytes_max,
            // The rest is for the spare bytes in the buffer of each long string.
            max_reply_bytes: Some(config.reply_bytes_max() / 32 * 31),
            numbers_replies: true,
            term: connection.highest_term.get(),
            audited_keys: Some(config.options.audit_keys.as_bytes()),
        };
        let reply = connection.call(&hello.command()).await?;
        connection.welcome = Welcome::parse(&reply).ok_or_else(|| refusal(&reply))?;
        connection.highest_term.record_handshake(hello.term, connection.welcome.term);
        Ok(connection)
    }

    /// Whether the router has seen a higher term than that of this leader, whose replies may then
    /// be stale.
    #[inline]
    pub(crate) fn is_superseded(&self) -> bool {
        self.welcome.term != 0 && self.welcome.term < self.highest_term.get()
    }

    /// Whether this connection is in plaintext although a new one would use TLS. A shard ends such
    /// connections when it starts to require TLS, and is then ready for new ones.
    pub(crate) fn awaits_upgrade(&self, tls: &Tls) -> bool {
        self.stream.is_plaintext_tcp() && tls.mode().dials_tls()
    }

    /// Writes and flushes encoded requests.
    pub(crate) async fn send(&mut self, requests: &[u8]) -> io::Result<()> {
        self.stream.write_all(requests).await?;
        self.stream.flush().await
    }

    /// Sends a command and reads its reply. No other command may be in flight.
    pub(crate) async fn call(&mut self, command: &Command) -> io::Result<Bytes> {
        self.n_calls += 1;
        self.send(command.raw()).await?;
        loop {
            if let Some(reply) = self.decoder.decode(&mut self.input).map_err(io::Error::other)? {
                return Ok(reply);
            }
            if self.stream.read_buf(&mut self.input).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Reads available input. EOF is an error. A buffer that `is_sized` for a long string does not
    /// grow.
    pub(crate) fn poll_read(
        &mut self,
        is_sized: bool,
        cx: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        if !is_sized {
            reserve_read(&mut self.input, READ_BYTES);
        }
        let read = std::pin::pin!(self.stream.read_buf(&mut self.input));
        match read.poll(cx) {
            Poll::Ready(Ok(0)) => Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into())),
            read => read.map_ok(|_| ()),
        }
    }
}

/// Makes room for a read of about `n_bytes`. While decoded frames keep the buffer alive, it is
/// replaced only when most of it is used, or each short frame could hold a buffer of its own.
pub(crate) fn reserve_read(buffer: &mut BytesMut, n_bytes: usize) {
    if !buffer.try_reclaim(n_bytes) && buffer.capacity() - buffer.len() < n_bytes / 4 {
        reallocate(buffer, buffer.len() + n_bytes);
    }
}

/// Moves the contents of a buffer to a new one of exactly this capacity.
pub(crate) fn reallocate(buffer: &mut BytesMut, capacity: usize) {
    let old = std::mem::replace(buffer, BytesMut::with_capacity(capacity));
    buffer.extend_from_slice(&old);
}

/// The kinds of failure that have been logged since the last successful connection. The text of an
/// error cannot tell them apart, because it may contain the current time.
#[derive(Default)]
struct LoggedFailures {
    tls: bool,
    other: bool,
    failing_since: Option<Instant>,
}

impl LoggedFailures {
    fn insert_at(&mut self, error: &io::Error, now: Instant) -> bool {
        let since = *self.failing_since.get_or_insert(now);
        if !is_tls_failure(error) && now < since + RESTART_GRACE {
            return false;
        }
        let is_logged = if is_tls_failure(error) { &mut self.tls } else { &mut self.other };
        !std::mem::replace(is_logged, true)
    }
}

/// Whether a connection failed because of a certificate, or because the shard requires TLS.
pub(crate) fn is_tls_failure(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::InvalidData
}

/// The error for a reply that refuses the handshake.
fn refusal(reply: &[u8]) -> io::Error {
    let error = unexpected_reply(reply);
    let is_about_tls = ErrorKind::of_frame(reply) == Some(ErrorKind::TlsRequired);
    if is_about_tls { io::Error::new(io::ErrorKind::InvalidData, error) } else { error }
}

/// Turns an unexpected reply into an error that quotes it.
pub(crate) fn unexpected_reply(reply: &[u8]) -> io::Error {
    io::Error::other(String::from_utf8_lossy(reply).trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_logged_once_unless_a_restart_explains_it() {
        let mut logged = LoggedFailures::default();
        let start = Instant::now();
        let refused = io::Error::from(io::ErrorKind::ConnectionRefused);
        assert!(!logged.insert_at(&refused, start));
        assert!(logged.insert_at(&io::ErrorKind::InvalidData.into(), start));
        assert!(logged.insert_at(&refused, start + RESTART_GRACE));
        assert!(!logged.insert_at(&refused, start + RESTART_GRACE));
    }
}
