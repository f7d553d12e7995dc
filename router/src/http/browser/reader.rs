//! Shell. Runs the commands of one request as pipelines, within limits on time and memory.

use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use resp::commands::Rights;
use resp::redis::{ErrorKind, RESTORING};
use resp::{Command, Decoded, Value, encode};
use ring::KeyHash;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, timeout_at};

use super::error::BrowseError;
use crate::Config;
use crate::console::statistics;
use crate::data::Request;
use crate::data::client::{RepliesTooLarge, SubmittedPipeline};
use crate::http::access::{check, denied};
use crate::http::routes::Permit;
use crate::http::{Api, HttpError};
use crate::memory::{Account, Usage};
use crate::routing::table::Table;

/// The maximum number of requests that run at a time. Further ones wait.
const MAX_REQUESTS: usize = 8;
/// How many of those may come from users with the same rights, such as those of one application.
const MAX_REQUESTS_PER_ROLE: usize = 4;
/// A request may take as long as a command may wait for its range, within these bounds.
const MIN_DURATION: Duration = Duration::from_secs(1);
/// It ends before `kubectl ringkv console` would give up on the router.
const MAX_DURATION: Duration = Duration::from_secs(8);
/// How much the replies to a pipeline may exceed the largest value. A scan of a collection may
/// return 16 MiB and one more element, whatever its COUNT.
const MAX_OVERHEAD_BYTES: usize = 18 << 20;

/// The limits that all requests of the key browser share.
pub(in crate::http) struct Limits {
    requests: Arc<Semaphore>,
    /// A semaphore lasts while a request holds it or waits for it.
    requests_by_role: Mutex<Vec<(Rights, Weak<Semaphore>)>>,
    duration: Duration,
}

impl Limits {
    pub(in crate::http) fn new(config: &Config) -> Self {
        Self {
            requests: Arc::new(Semaphore::new(MAX_REQUESTS)),
            requests_by_role: Mutex::default(),
            duration: config.retry_timeout.clamp(MIN_DURATION, MAX_DURATION),
        }
    }

    /// Waits for the role's permit first, so that its backlog stays out of the shared queue.
    async fn admit(
        &self,
        rights: &Rights,
        deadline: Instant,
    ) -> Result<Arc<[OwnedSemaphorePermit]>, BrowseError> {
        let own = acquire(&self.semaphore_of(rights), deadline).await?;
        let shared = acquire(&self.requests, deadline).await?;
        Ok([own, shared].into())
    }

    fn semaphore_of(&self, rights: &Rights) -> Arc<Semaphore> {
        let mut roles = self.requests_by_role.lock();
        roles.retain(|(_, semaphore)| semaphore.strong_count() > 0);
        let existing = roles.iter().find(|it| it.0 == *rights).and_then(|it| it.1.upgrade());
        existing.unwrap_or_else(|| {
            let semaphore = Arc::new(Semaphore::new(MAX_REQUESTS_PER_ROLE));
            roles.push((rights.clone(), Arc::downgrade(&semaphore)));
            semaphore
        })
    }
}

/// Reads from one database, with the user's rights.
pub(super) struct Reader {
    api: Api,
    pub(super) permit: Permit,
    pub(super) table: Arc<Table>,
    pub(super) hash: KeyHash,
    deadline: Instant,
    /// Shared with the current pipeline, which outlives a request that is abandoned.
    permits: Arc<[OwnedSemaphorePermit]>,
}

impl Reader {
    pub(super) async fn open(api: &Api, permit: Permit, database: u8) -> Result<Self, HttpError> {
        let deadline = Instant::now() + api.0.browser.duration;
        let permits = api.0.browser.admit(&permit.user.rights, deadline).await?;
        let table = Arc::clone(&api.0.tables.borrow());
        if table.document.is_none() {
            return Err(BrowseError::Busy.into());
        }
        // Workers exempt pipelines from this check, because a restore writes through them.
        if table.is_restoring {
            return Err(BrowseError::of_reply(RESTORING.as_bytes()).into());
        }
        if let Some(error) = api.0.router.settings.closed().refusal(database, false) {
            return Err(BrowseError::of_reply(error.as_bytes()).into());
        }
        let hash = KeyHash { database, ..table.key_hash() };
        Ok(Self { api: api.clone(), permit, table, hash, deadline, permits })
    }

    /// Whether less than half of the time has passed, so that optional work may start.
    pub(super) fn has_spare_time(&self) -> bool {
        Instant::now() + self.api.0.browser.duration / 2 < self.deadline
    }

    /// Like [`Self::run`], for one command.
    pub(super) async fn call(&self, command: Command) -> Result<(Value, Account), BrowseError> {
        let (mut replies, account) = self.run(vec![command]).await?;
        Ok((replies.pop().ok_or(BrowseError::UnexpectedReply)?, account))
    }

    /// Returns a reply for each command, and the account that holds them. Errors that may concern
    /// only one key, such as damage, stay among the replies.
    pub(super) async fn run(
        &self,
        commands: Vec<Command>,
    ) -> Result<(Vec<Value>, Account), BrowseError> {
        let rights = self.permit.confirm().map_err(BrowseError::Denied)?;
        check(&rights, self.hash.database, &commands)
            .map_err(|denial| BrowseError::Denied(denied(&rights, denial)))?;
        let inner = &self.api.0;
        let permits = Arc::clone(&self.permits);
        let mut account = inner.router.budget.account();
        account.complete_request(commands.iter().map(|it| it.raw().len()).sum());
        let setup = [
            Command::new(&["SELECT", self.hash.database.to_string().as_str()]),
            Command::new(&["CLIENT", "NO-TOUCH", "ON"]),
        ];
        let n_setup = setup.len();
        let n_replies = n_setup + commands.len();
        let commands = setup.into_iter().chain(commands).map(Decoded::Command).collect();
        let max_bytes = inner.value_limit.for_clients(&self.table) + MAX_OVERHEAD_BYTES;
        let (sender, receiver) = oneshot::channel();
        let pipeline = Box::new(SubmittedPipeline::new(commands, account, max_bytes, sender));
        let request = Request::Pipeline { pipeline, deadline: self.deadline, permits };
        self.api.submit(request).map_err(|_| BrowseError::Busy)?;
        let (chunks, mut account) = match timeout_at(self.deadline, receiver).await {
            Ok(Ok(Ok(replies))) => replies,
            Ok(Ok(Err(RepliesTooLarge))) => return Err(BrowseError::TooLarge(max_bytes)),
            Ok(Err(_)) if Instant::now() < self.deadline => return Err(BrowseError::Busy),
            Ok(Err(_)) | Err(_) => {
                let shards = statistics::unreachable(&self.api.statistics(), &self.table);
                return Err(BrowseError::Timeout(shards.into_iter().collect()));
            }
        };
        let (mut replies, n_bytes) = parse(chunks, n_replies, max_bytes)?;
        account.set(Usage { replies: n_bytes, ..Usage::default() });
        for (index, reply) in replies.iter().enumerate() {
            // After a refused SELECT, the other replies are from the wrong database.
            if let Value::Error(text) = reply
                && (index < n_setup || ErrorKind::of(text) != ErrorKind::Other)
            {
                return Err(BrowseError::of_reply(text));
            }
        }
        Ok((replies.split_off(n_setup), account))
    }
}

async fn acquire(
    permits: &Arc<Semaphore>,
    deadline: Instant,
) -> Result<OwnedSemaphorePermit, BrowseError> {
    let permit = timeout_at(deadline, Arc::clone(permits).acquire_owned()).await;
    permit.ok().and_then(Result::ok).ok_or(BrowseError::Busy)
}

/// Parses exactly `count` replies, unless they would take over `max_bytes`. Also returns that size.
fn parse(
    chunks: VecDeque<Bytes>,
    count: usize,
    max_bytes: usize,
) -> Result<(Vec<Value>, usize), BrowseError> {
    let mut frame = BytesMut::new();
    encode::array_header(&mut frame, count);
    frame.reserve(chunks.iter().map(Bytes::len).sum());
    for chunk in chunks {
        frame.extend_from_slice(&chunk);
    }
    let n_bytes = frame.len() + Value::tree_bytes(&frame);
    if n_bytes > max_bytes {
        return Err(BrowseError::TooLarge(max_bytes));
    }
    match Value::parse(&frame.freeze()) {
        Ok(Value::Array(Some(replies))) => Ok((replies, n_bytes)),
        _ => Err(BrowseError::UnexpectedReply),
    }
}

#[cfg(test)]
mod tests {
    use resp::commands::Role;

    use super::*;
    use crate::Source;

    #[test]
    fn the_limit_on_replies_covers_their_parsed_form() {
        let chunks = || VecDeque::from(vec![Bytes::from_static(b":1\r\n"); 100]);
        assert_eq!(parse(chunks(), 100, 1 << 20).unwrap().0.len(), 100);
        assert_eq!(parse(chunks(), 100, 1_000), Err(BrowseError::TooLarge(1_000)));
        assert_eq!(parse(chunks(), 101, 1 << 20), Err(BrowseError::UnexpectedReply));
    }

    #[tokio::test]
    async fn requests_are_limited_for_each_role_and_in_total() {
        let address = std::net::SocketAddr::from(([127, 0, 0, 1], 0));
        let config = Config::new(address, address, Source::Coordinator(String::new()));
        let limits = Limits::new(&config);
        assert_eq!(limits.duration, MAX_DURATION);
        let mut running = Vec::new();
        for (role, n_running) in [
            (Role::Read, MAX_REQUESTS_PER_ROLE),
            (Role::Write, MAX_REQUESTS),
            (Role::Admin, MAX_REQUESTS),
        ] {
            while let Ok(permits) = limits.admit(&Rights::of(role), Instant::now()).await {
                running.push(permits);
            }
            assert_eq!(running.len(), n_running, "{role}");
        }
        running.clear();
        assert!(limits.admit(&Rights::of(Role::Read), Instant::now()).await.is_ok());
        assert_eq!(limits.requests_by_role.lock().len(), 1);
    }
}
