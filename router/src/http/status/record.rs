//! Shell. Caches a JSON record that a tool has left in the marker database. Reading it is a command
//! like any other, so doing that for each request would show up as traffic.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use resp::{Command, Value};
use router_protocol::MARKER_DATABASE;
use serde::de::DeserializeOwned;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::http::Api;

/// How long a record is cached. Only changes through another router take this long to show.
const MAX_AGE: Duration = Duration::from_secs(30);
/// How long a request waits for a record, and when to try again if its shard is down.
const READ_TIMEOUT: Duration = Duration::from_millis(250);
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The last known value of one key.
pub(super) struct Record<T> {
    key: &'static str,
    /// What a missing key stands for.
    default: Option<T>,
    /// The value, and when to read it again.
    cached: Mutex<(Option<T>, Instant)>,
    is_stale: AtomicBool,
}

impl<T: Copy + DeserializeOwned> Record<T> {
    pub(super) fn new(key: &'static str) -> Self {
        Self {
            key,
            default: None,
            cached: Mutex::new((None, Instant::now())),
            is_stale: AtomicBool::new(false),
        }
    }

    /// Sets the value that is returned once the key is known to be missing.
    pub(super) fn or(self, default: T) -> Self {
        Self { default: Some(default), ..self }
    }

    /// Makes the next call of [`Self::read`] ask the shard.
    pub(super) fn invalidate(&self) {
        self.is_stale.store(true, Relaxed);
    }

    pub(super) async fn last_known(&self) -> Option<T> {
        self.cached.lock().await.0
    }

    /// Returns a recent value, or the last known one while it cannot be read.
    pub(super) async fn read(&self, api: &Api) -> Option<T> {
        let (record, due_at) = &mut *self.cached.lock().await;
        let is_readable = {
            let table = api.0.tables.borrow();
            table.is_complete() && !table.is_restoring
        };
        if is_readable && (self.is_stale.swap(false, Relaxed) || Instant::now() >= *due_at) {
            // Set this first, in case the request is cancelled.
            *due_at = Instant::now() + RETRY_DELAY;
            let read = api.execute_in(MARKER_DATABASE, Command::new(&["GET", self.key]));
            let reply = timeout(READ_TIMEOUT, read).await.ok().and_then(Result::ok);
            if let Some(Ok(Value::Bulk(json))) = reply.as_ref().map(Value::parse) {
                *record = json.map_or(self.default, |json| serde_json::from_slice(&json).ok());
                *due_at = Instant::now() + MAX_AGE;
            }
        }
        *record
    }
}
