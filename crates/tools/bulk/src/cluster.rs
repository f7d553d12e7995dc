//! Shell. The connection to a router: requests, retries, and the cluster's clock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use http::{Method, Response};
use net::http::HttpClient;
use resp::redis::{DATABASES, ErrorKind};
use resp::{Command, Limits, ReplyDecoder, Value, encode};
use ring::DatabaseSet;
use shard_api::{MAX_PAGE_BYTES, Problem};
use shell::backoff::Backoff;
use shell::rng::OsRng;
use tokio::time::{Instant, sleep};

use crate::Error;

/// How long transient failures are retried. It covers a failover or a pod's restart.
const RETRY_TIMEOUT: Duration = Duration::from_secs(120);
/// The timeout for a request that changes no key.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));
/// The cluster's clock is read again after this time.
const MAX_CLOCK_AGE: Duration = Duration::from_secs(5);

/// Which keys a database may evict.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Eviction {
    /// Any key.
    AllKeys,
    /// Only keys with a TTL.
    KeysWithTtl,
}

/// A client for one cluster. Clones share their connections.
#[derive(Clone, Debug)]
pub struct Cluster {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    url: String,
    client: HttpClient,
    /// Until the router has answered once, a connection error more likely means a wrong URL than an
    /// outage, and is not retried.
    has_answered: AtomicBool,
    /// The last reading of the router's clock in Unix milliseconds, and when it arrived.
    clock: Mutex<Option<(u64, Instant)>>,
    unknown_outcomes: AtomicU64,
}

/// Why one attempt failed.
#[derive(Debug)]
pub(crate) enum Failed {
    /// Nothing is still running, and a retry may succeed.
    Transient(String),
    /// The request got no result, and may still be running.
    Lost(String),
    /// A retry would not help.
    Fatal(Error),
}

impl From<Error> for Failed {
    fn from(error: Error) -> Self {
        Self::Fatal(error)
    }
}

/// The backoff and the time limit for the attempts of one operation.
pub(crate) struct Retry<'a> {
    cluster: &'a Cluster,
    started: Instant,
    backoff: Backoff,
}

impl Retry<'_> {
    /// Waits until the next attempt is due, or returns the error if there will be none.
    pub(crate) async fn wait(&mut self, failed: Failed) -> Result<(), Error> {
        let cause = match failed {
            Failed::Transient(cause) | Failed::Lost(cause) => cause,
            Failed::Fatal(error) => return Err(error),
        };
        let waited = self.started.elapsed();
        if waited >= RETRY_TIMEOUT {
            return Err(Error::Unavailable { url: self.cluster.url().to_owned(), cause, waited });
        }
        shell::retrying::report(self.started, cause);
        // The next attempt may reach another router.
        *self.cluster.clock() = None;
        // A fixed delay could meet the barrier of an archiver every time.
        sleep(self.backoff.next_jittered(&OsRng)).await;
        Ok(())
    }
}

impl Cluster {
    /// Creates a client for the router at `base_url`, such as `https://host:port`.
    pub fn new(base_url: String, client: HttpClient) -> Self {
        let shared = Shared {
            url: base_url,
            // The keys of a bulk request need no order, and so can share their commits.
            client: client.with_preference(shard_api::ORDER_PER_KEY),
            has_answered: AtomicBool::new(false),
            clock: Mutex::new(None),
            unknown_outcomes: AtomicU64::new(0),
        };
        Self { shared: Arc::new(shared) }
    }

    /// The router's URL.
    pub fn url(&self) -> &str {
        &self.shared.url
    }

    /// The number of requests so far that overwrite keys and whose outcome is unknown.
    ///
    /// [`Self::write`] waits until such a request has expired. A command that was delayed between
    /// the router and a shard can still take effect later, so verify the keys if this number grows.
    pub fn unknown_outcomes(&self) -> u64 {
        self.shared.unknown_outcomes.load(Relaxed)
    }

    pub(crate) fn record_unknown_outcome(&self) {
        self.shared.unknown_outcomes.fetch_add(1, Relaxed);
    }

    /// Runs commands in a database, and returns their replies. If one fails transiently, all are
    /// sent again, so they must be idempotent. Any other error reply is returned as a value.
    pub async fn pipeline(&self, database: u8, commands: &[Command]) -> Result<Vec<Value>, Error> {
        let mut body = BytesMut::new();
        encode::command(&mut body, &["SELECT", &database.to_string()]);
        commands.iter().for_each(|command| body.extend_from_slice(command.raw()));
        let (body, mut retry) = (body.freeze(), self.retry());
        let mut replies = loop {
            let failed = match self.send_pipeline("/pipeline", body.clone(), REQUEST_TIMEOUT).await
            {
                Ok(replies) => {
                    match replies.iter().filter_map(error_text).find(|text| should_retry(text)) {
                        Some(text) => Failed::Transient(String::from_utf8_lossy(text).into_owned()),
                        None => break replies.into_iter(),
                    }
                }
                Err(failed) => failed,
            };
            retry.wait(failed).await?;
        };
        match replies.next() {
            Some(Value::Simple(_)) if replies.len() == commands.len() => Ok(replies.collect()),
            Some(Value::Error(text)) => Err(command_failed(&text)),
            _ => Err(Error::invalid("a reply is missing")),
        }
    }

    /// Runs one idempotent command, and fails if its reply is an error.
    pub async fn call(&self, database: u8, command: Command) -> Result<Value, Error> {
        match self.pipeline(database, &[command]).await?.pop() {
            Some(Value::Error(text)) => Err(command_failed(&text)),
            reply => reply.ok_or_else(|| Error::invalid("a reply is missing")),
        }
    }

    /// Runs an idempotent command in each database that can be selected, and returns the replies.
    async fn call_in_each(
        &self,
        databases: DatabaseSet,
        words: &[&str],
    ) -> Result<Vec<(u8, Value)>, Error> {
        let commands = databases.iter().flat_map(|database| {
            [Command::new(&["SELECT", &database.to_string()]), Command::new(words)]
        });
        let replies = self.pipeline(0, &Vec::from_iter(commands)).await?;
        let pairs = databases.iter().zip(replies.chunks(2));
        let selected = pairs.filter_map(|(database, pair)| match pair {
            [Value::Simple(_), reply] => Some((database, reply.clone())),
            _ => None,
        });
        Ok(selected.collect())
    }

    /// Those of the databases in which a client that probes with CLUSTER finds a cluster.
    pub async fn answering_cluster(&self, databases: DatabaseSet) -> Result<DatabaseSet, Error> {
        let replies = self.call_in_each(databases, &["CLUSTER", "HELP"]).await?.into_iter();
        Ok(replies.filter(|(_, it)| error_text(it).is_none()).map(|(number, _)| number).collect())
    }

    /// Whether databases 0 to 15 have no keys.
    pub async fn is_empty(&self) -> Result<bool, Error> {
        self.are_empty((0..DATABASES).collect()).await
    }

    /// Whether these databases have no keys.
    pub async fn are_empty(&self, databases: DatabaseSet) -> Result<bool, Error> {
        // The search of an empty database scans the keys of all others. So try the usual database
        // first, and then stop at whichever of the others yields a key first.
        let usual = DatabaseSet::from_iter([0]);
        for databases in [databases & usual, databases - usual] {
            let search = |database| self.call(database, Command::new(&["RANDOMKEY"]));
            let mut searches: FuturesUnordered<_> = databases.iter().map(search).collect();
            while let Some(key) = searches.next().await {
                if !key?.is_null() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// A remark for a failed comparison, in parentheses after a space, if one of these databases
    /// evicts keys. It is empty otherwise, or if the cluster does not say.
    pub async fn eviction_remark(&self, databases: DatabaseSet) -> String {
        let evictions = self.evictions(databases).await;
        let Some(database) = evictions.keys().next() else { return String::new() };
        format!(
            " (database {database} evicts keys; if they do not fit, raise the cluster's \
             --eviction-bytes or eviction.maxBytes, or leave the database out with --db)"
        )
    }

    /// Those of the databases that are known to evict keys.
    pub async fn evictions(&self, databases: DatabaseSet) -> BTreeMap<u32, Eviction> {
        let mut evictions = BTreeMap::new();
        let infos = self.call_in_each(databases, &["INFO", "memory"]).await;
        for (database, info) in infos.unwrap_or_default() {
            let (Value::Bulk(Some(info)) | Value::Verbatim(_, info)) = info else { break };
            let info = String::from_utf8_lossy(&info);
            let policy = info.lines().find_map(|line| line.strip_prefix("maxmemory_policy:"));
            let eviction = match policy.and_then(|policy| policy.split_once('-')) {
                Some(("allkeys", _)) => Eviction::AllKeys,
                Some(("volatile", _)) => Eviction::KeysWithTtl,
                _ => continue,
            };
            evictions.insert(database.into(), eviction);
        }
        evictions
    }

    /// The time on the router's clock, in Unix milliseconds. It lags by the network's latency.
    pub async fn now_ms(&self) -> Result<u64, Error> {
        let known = *self.clock();
        if let Some((unix_ms, at)) = known.filter(|(_, at)| at.elapsed() < MAX_CLOCK_AGE) {
            return Ok(unix_ms.saturating_add(at.elapsed().as_millis() as u64));
        }
        let time = self.call(0, Command::new(&["TIME"])).await?;
        let unix_ms = parse_time(&time).ok_or_else(|| Error::invalid("TIME returned no time"))?;
        *self.clock() = Some((unix_ms, Instant::now()));
        Ok(unix_ms)
    }

    fn clock(&self) -> MutexGuard<'_, Option<(u64, Instant)>> {
        self.shared.clock.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn retry(&self) -> Retry<'_> {
        self.retry_with_backoff(BACKOFF)
    }

    pub(crate) fn retry_with_backoff(&self, backoff: Backoff) -> Retry<'_> {
        Retry { cluster: self, started: Instant::now(), backoff }
    }

    /// Sends a pipeline once, and parses its replies.
    pub(crate) async fn send_pipeline(
        &self,
        path: &str,
        body: Bytes,
        timeout: Duration,
    ) -> Result<Vec<Value>, Failed> {
        let response = self.send_within(Method::POST, path, body, timeout, MAX_PAGE_BYTES).await?;
        let mut input = BytesMut::from(response.into_body());
        let (mut decoder, mut replies) = (ReplyDecoder::new(Limits::default()), Vec::new());
        while let Some(frame) = decoder.decode(&mut input).map_err(Error::invalid)? {
            replies.push(Value::parse(&frame).map_err(Error::invalid)?);
        }
        Ok(replies)
    }

    /// Sends a request once, and returns the response if it is successful.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
    ) -> Result<Response<Bytes>, Failed> {
        self.send_within(method, path, body, REQUEST_TIMEOUT, MAX_PAGE_BYTES).await
    }

    /// Like [`Self::send`], for a GET whose response may have at most `max_bytes`.
    pub(crate) async fn get(
        &self,
        path: &str,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, Failed> {
        self.send_within(Method::GET, path, Bytes::new(), REQUEST_TIMEOUT, max_bytes).await
    }

    async fn send_within(
        &self,
        method: Method,
        path: &str,
        body: Bytes,
        timeout: Duration,
        max_bytes: usize,
    ) -> Result<Response<Bytes>, Failed> {
        let Shared { url, client, has_answered, .. } = &*self.shared;
        let target = format!("{url}{path}");
        let response = match client.send_within(method, &target, body, timeout, max_bytes).await {
            Ok(response) => response.ok_or(Error::ResponseTooLarge(max_bytes))?,
            Err(error) if has_answered.load(Relaxed) => {
                return Err(Failed::Lost(error.to_string()));
            }
            Err(cause) => return Err(Error::Unreachable { url: url.clone(), cause }.into()),
        };
        has_answered.store(true, Relaxed);
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let problem = serde_json::from_slice::<Problem>(response.body()).ok();
        if let Some(error) = problem.as_ref().and_then(|it| Error::access_denied(url, it)) {
            return Err(error.into());
        }
        Err(match (status.as_u16(), problem) {
            (401, _) => Error::Unauthorized { url: url.clone() }.into(),
            (410, Some(problem)) => Error::SnapshotGone(problem.detail).into(),
            (503, Some(problem)) => Failed::Transient(problem.to_string()),
            (502 | 504, Some(problem)) => Failed::Lost(problem.to_string()),
            // A proxy may give up on a request that the router has received.
            (502..=504, None) => Failed::Lost(format!("status {status}")),
            (404, _) | (_, None) => Error::invalid(format!("{url}{path} returned {status}")).into(),
            (_, Some(problem)) => Error::Refused(problem).into(),
        })
    }
}

/// The text of an error reply.
pub(crate) fn error_text(reply: &Value) -> Option<&[u8]> {
    if let Value::Error(text) = reply { Some(text) } else { None }
}

/// Whether to repeat a command that got this error. Every command of this crate is idempotent, so
/// that is safe even if it may have been applied.
pub(crate) fn should_retry(text: &[u8]) -> bool {
    let kind = ErrorKind::of(text);
    kind.is_transient() || kind == ErrorKind::OutcomeUnknown
}

fn command_failed(text: &[u8]) -> Error {
    Error::Refused(Problem::new(500, "command failed", String::from_utf8_lossy(text)))
}

/// Converts the reply to TIME to Unix milliseconds.
fn parse_time(reply: &Value) -> Option<u64> {
    let [seconds, micros] = reply.as_slice()? else { return None };
    let number = |value: &Value| std::str::from_utf8(value.as_bytes()?).ok()?.parse::<u64>().ok();
    number(seconds)?.checked_mul(1_000)?.checked_add(number(micros)? / 1_000)
}
