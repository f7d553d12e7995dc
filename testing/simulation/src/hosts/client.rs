//! Shell. A simulated client. It reads and writes through the routers and records every operation.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{bail, ensure};
use judge::INCR;
use judge::append::Action as Increment;
use judge::client_error::ErrorKind;
use judge::key_group::Call;
use judge::random::Random;
use judge::register::{Action, NIL};
use resp::Value;
use shell::simulation::next_u64;
use tokio::time::sleep;

use super::RESP_PORT;
use super::connection::Connection;
use crate::shared::{Phase, Shared};

/// The register of [`use_hot_key`].
pub(crate) const HOT_KEY: &str = "hot";
const MAX_HOT_KEY_THINK_US: u64 = 150_000;
/// Delay before reconnecting, and between polls while waiting for the other clients.
const RETRY_INTERVAL: Duration = Duration::from_millis(30);
/// Maximum think time between operations.
const MAX_THINK_US: u64 = 12_000;
/// The short and the long TTL of expiring keys.
const SHORT_TTL_MS: u64 = 2_000;
const LONG_TTL_MS: u64 = 3_600_000;
const MSET_KEYS: u32 = 50;
/// Number of recently deleted keys that the client keeps checking.
const MAX_TRACKED_DELETIONS: usize = 8;

/// Runs the workload and the final reads, reconnecting after errors. Then idles forever.
pub(crate) async fn run(shared: Rc<Shared>, number: usize) -> turmoil::Result {
    let mut client = Client::new(shared, number);
    loop {
        match client.run_workload().await {
            Ok(()) => break,
            Err(error) => client.log(&format!("reconnects: {error:#}")),
        }
        sleep(RETRY_INTERVAL).await;
    }
    client.shared.n_finished.set(client.shared.n_finished.get() + 1);
    std::future::pending().await
}

/// Reads and writes only [`HOT_KEY`], through one router. The other clients soon all wait for any
/// shard that has failed, whereas these keep using its former and its new leader side by side.
pub(crate) async fn use_hot_key(shared: Rc<Shared>, router: usize) -> turmoil::Result {
    let number = shared.plan.clients + router;
    let mut client = Client::new(shared, number);
    while let Err(error) = client.run_hot_key(router).await {
        client.log(&format!("reconnects: {error:#}"));
        sleep(RETRY_INTERVAL).await;
    }
    client.shared.n_finished.set(client.shared.n_finished.get() + 1);
    std::future::pending().await
}

struct Client {
    shared: Rc<Shared>,
    number: usize,
    n_preloaded: u32,
    n_temporary: u64,
    deleted: Vec<String>,
    is_idle: bool,
}

impl Client {
    const fn new(shared: Rc<Shared>, number: usize) -> Self {
        Self { shared, number, n_preloaded: 0, n_temporary: 0, deleted: Vec::new(), is_idle: false }
    }

    /// Only the client of the second router writes, so that no commit ever holds up the others.
    async fn run_hot_key(&mut self, router: usize) -> anyhow::Result<()> {
        let mut connection =
            Connection::open(&self.shared, &format!("router-{router}:{RESP_PORT}")).await?;
        while self.shared.phase.get() == Phase::Workload {
            if router == 1 {
                self.write(&mut connection, HOT_KEY).await?;
            }
            sleep(Duration::from_micros(next_u64() % MAX_HOT_KEY_THINK_US)).await;
            self.read(&mut connection, HOT_KEY).await?;
        }
        // The run ends only once every router can write again, and reach all shards.
        for words in [&["INCR", "progress"][..], &["DBSIZE"]] {
            let reply = connection.call(words).await?;
            ensure!(reply.as_integer().is_some(), "{reply:?}");
        }
        Ok(())
    }

    fn log(&self, text: &str) {
        self.shared.log(&format!("client-{} {text}", self.number));
    }

    /// Runs the workload on one connection. Returns `Ok` once the final reads are done.
    async fn run_workload(&mut self) -> anyhow::Result<()> {
        let mut connection = Connection::to_any_router(&self.shared).await?;
        if self.number == 0 {
            self.preload(&mut connection).await?;
        }
        let mut random = Random::new(next_u64());
        while self.shared.phase.get() == Phase::Workload {
            sleep(Duration::from_micros(
                next_u64() % (MAX_THINK_US * self.shared.plan.think_factor),
            ))
            .await;
            match next_u64() % 13 {
                0..=3 => self.write(&mut connection, &self.some_key()).await?,
                4..=6 => self.read_any(&mut connection).await?,
                7 => self.increment(&mut connection).await?,
                8 if next_u64().is_multiple_of(2) => {
                    self.write_and_delete(&mut connection).await?;
                }
                8 => self.write_with_expiry(&mut connection).await?,
                9 => self.read_deleted(&mut connection).await?,
                _ => {
                    let call = self.shared.history.borrow_mut().groups.call(&mut random);
                    self.use_group(&mut connection, &call).await?;
                }
            }
        }
        self.wait_for_the_others().await;
        self.read_all(&mut connection).await
    }

    /// Waits until all clients are idle, because the final reads are checked against all their
    /// writes.
    async fn wait_for_the_others(&mut self) {
        let n_idle = &self.shared.n_idle;
        if !std::mem::replace(&mut self.is_idle, true) {
            n_idle.set(n_idle.get() + 1);
        }
        while n_idle.get() < self.shared.plan.clients {
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Loads the initial keys in batches.
    async fn preload(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        let n_keys = self.shared.plan.bulk_keys;
        while self.n_preloaded < n_keys {
            let keys = self.n_preloaded..(self.n_preloaded + MSET_KEYS).min(n_keys);
            self.n_preloaded = keys.end;
            let mut words = vec!["MSET".to_owned()];
            let mut written = Vec::new();
            for number in keys {
                let value = self.shared.history.borrow_mut().new_value();
                let key = format!("bulk-{{{number}}}");
                words.extend([key.clone(), value.to_string()]);
                written.push((key, value));
            }
            let called = self.shared.history.borrow_mut().tick();
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            let reply = connection.call(&words).await;
            self.log(&format!("MSET of {}: {reply:?}", written.len()));
            for (key, value) in written {
                let action = match reply {
                    Ok(Value::Simple(_)) => Action::Write(value),
                    _ => Action::Uncertain(value),
                };
                self.shared.history.borrow_mut().record(&key, action, called);
            }
            reply?;
        }
        Ok(())
    }

    async fn write(&self, connection: &mut Connection, key: &str) -> anyhow::Result<()> {
        let value = self.shared.history.borrow_mut().new_value();
        let called = self.shared.history.borrow_mut().tick();
        let text = value.to_string();
        let request = ["SET", key, &text];
        let reply = if key == HOT_KEY {
            connection.call(&request).await
        } else {
            connection.call_in_run(&request).await
        };
        let (action, shown) = match &reply {
            Ok(Value::Simple(_)) => (Action::Write(value), "OK".to_owned()),
            Ok(Value::Error(error)) => {
                let error = String::from_utf8_lossy(error).into_owned();
                let kind = ErrorKind::from_reply(&error);
                let refused = kind.is_refusal();
                let action =
                    if refused { Action::Refused(value) } else { Action::Uncertain(value) };
                (action, error)
            }
            other => (Action::Uncertain(value), format!("{other:?}")),
        };
        self.record(&format!("SET {key} {value}"), &shown, matches!(action, Action::Write(_)));
        self.shared.history.borrow_mut().record(key, action, called);
        reply.map(drop)
    }

    async fn read_any(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        let key = self.some_key();
        self.read(connection, &key).await
    }

    /// Reads a register. A failed read is not added to the history.
    async fn read(&mut self, connection: &mut Connection, key: &str) -> anyhow::Result<()> {
        let called = self.shared.history.borrow_mut().tick();
        let reply = connection.call(&["GET", key]).await;
        let (value, shown) = match &reply {
            Ok(Value::Bulk(None)) => (Some(NIL), "nil".to_owned()),
            Ok(Value::Bulk(Some(bytes))) => {
                let text = String::from_utf8_lossy(bytes).into_owned();
                (Some(text.parse().unwrap_or(u64::MAX)), text)
            }
            other => (None, format!("{other:?}")),
        };
        self.record(&format!("GET {key}"), &shown, value.is_some());
        if let Some(value) = value {
            self.shared.history.borrow_mut().record(key, Action::Read(value), called);
        }
        reply.map(drop)
    }

    async fn increment(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        let key = format!("counter-{{{}-{}}}", self.number, next_u64() % 4);
        let called = self.shared.history.borrow_mut().tick();
        let (by, reply) = match next_u64() % 4 {
            0 => (1, connection.call_in_run(&["EVAL", INCR, "1", &key]).await),
            1 => (2, increment_twice(connection, &key).await),
            _ => (1, connection.call_in_run(&["INCR", &key]).await),
        };
        let is_done = matches!(reply, Ok(Value::Integer(_)));
        self.record(&format!("increment {key} by {by}"), &format!("{reply:?}"), is_done);
        for left in (0..by).rev() {
            self.shared.history.borrow_mut().record_counter(&key, called, |token| match &reply {
                Ok(Value::Integer(value)) => {
                    Increment::Appended(token, u64::try_from(value - left).unwrap_or(0))
                }
                Ok(Value::Error(error))
                    if ErrorKind::from_reply(&String::from_utf8_lossy(error)).is_refusal() =>
                {
                    Increment::Refused(token)
                }
                _ => Increment::Uncertain(token),
            });
        }
        reply.map(drop)
    }

    /// Sends a command on a group of keys, such as a RENAME.
    async fn use_group(&mut self, connection: &mut Connection, call: &Call) -> anyhow::Result<()> {
        let reply = async {
            let mut last = String::new();
            for words in &call.requests {
                let words: Vec<&str> = words.iter().map(String::as_str).collect();
                last = text_of(&connection.call(&words).await?);
            }
            anyhow::Ok(last)
        };
        let reply = reply.await;
        let succeeded =
            self.shared.history.borrow_mut().groups.record_reply(call, reply.as_deref().ok());
        self.shared.history.borrow_mut().n_operations += 1;
        self.record(&format!("{:?}", call.requests), &format!("{reply:?}"), succeeded);
        reply.map(drop)
    }

    /// Writes a new key and deletes it. The key is never written again.
    async fn write_and_delete(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        self.n_temporary += 1;
        let key = format!("temporary-{{{}-{}}}", self.number, self.n_temporary);
        let reply = connection.call(&["SET", &key, "x"]).await?;
        self.record(&format!("SET {key}"), &format!("{reply:?}"), true);
        if next_u64().is_multiple_of(2) {
            sleep(Duration::from_micros(next_u64() % 300_000)).await;
        }
        let reply = connection.call_in_run(&["DEL", &key]).await?;
        let is_deleted = matches!(reply, Value::Integer(_));
        self.record(&format!("DEL {key}"), &format!("{reply:?}"), is_deleted);
        if is_deleted {
            self.shared.history.borrow_mut().record_deleted(&key);
            self.deleted.push(key);
            if self.deleted.len() > MAX_TRACKED_DELETIONS {
                self.deleted.remove(0);
            }
        }
        Ok(())
    }

    /// Writes a new key with either a short or a long TTL.
    async fn write_with_expiry(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        self.n_temporary += 1;
        let key = format!("expiring-{{{}-{}}}", self.number, self.n_temporary);
        let is_soon = next_u64().is_multiple_of(2);
        let ttl_ms = if is_soon { SHORT_TTL_MS } else { LONG_TTL_MS };
        let reply = connection.call_in_run(&["SET", &key, "x", "PX", &ttl_ms.to_string()]).await?;
        let is_written = matches!(reply, Value::Simple(_));
        self.record(&format!("SET {key} PX {ttl_ms}"), &format!("{reply:?}"), is_written);
        if is_written {
            self.shared.history.borrow_mut().record_expiry(&key, is_soon);
        }
        Ok(())
    }

    async fn read_deleted(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        let n_deleted = self.deleted.len() as u64;
        if n_deleted == 0 {
            return Ok(());
        }
        let index = usize::try_from(next_u64() % n_deleted)?;
        let Some(key) = self.deleted.get(index).cloned() else { return Ok(()) };
        self.read_absent(connection, &key).await
    }

    async fn read_absent(&mut self, connection: &mut Connection, key: &str) -> anyhow::Result<()> {
        let reply = connection.call(&["EXISTS", key]).await?;
        if let Value::Integer(n_found) = reply {
            self.record(&format!("EXISTS {key}"), &n_found.to_string(), true);
            self.shared.history.borrow_mut().record_absent(key, n_found == 0);
        }
        Ok(())
    }

    /// Does the final reads, after all faults have been healed.
    async fn read_all(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        let registers = self.shared.history.borrow().registers();
        let reads_bulk = self.number == 0;
        for key in registers.iter().filter(|key| reads_bulk || !key.starts_with("bulk")) {
            self.read(connection, key).await?;
        }
        let n_keys = if reads_bulk { self.shared.history.borrow().groups.n_keys() } else { 0 };
        for key in 0..n_keys {
            let call = self.shared.history.borrow_mut().groups.final_read(key);
            self.use_group(connection, &call).await?;
        }
        let deleted = self.shared.history.borrow().deleted();
        for key in deleted {
            self.read_absent(connection, &key).await?;
        }
        // Let the short TTLs expire, including any that another client has just set. Skew cannot
        // delay the expiry, because `advance_clocks` has set every clock to the maximum offset.
        sleep(Duration::from_millis(SHORT_TTL_MS + SHORT_TTL_MS / 2)).await;
        let expiring = self.shared.history.borrow().with_expiry();
        for key in expiring {
            if let Value::Integer(left_ms) = connection.call(&["PTTL", &key]).await? {
                self.record(&format!("PTTL {key}"), &left_ms.to_string(), true);
                let left_ms = (left_ms != -2).then_some(left_ms);
                self.shared.history.borrow_mut().record_ttl(&key, left_ms);
            }
        }
        let counters = self.shared.history.borrow().counters();
        for key in counters {
            let called = self.shared.history.borrow_mut().tick();
            let reply = connection.call(&["GET", &key]).await?;
            let value = match &reply {
                Value::Bulk(None) => Some(0),
                Value::Bulk(Some(bytes)) => std::str::from_utf8(bytes)?.parse().ok(),
                _ => None,
            };
            self.record(&format!("GET {key}"), &format!("{reply:?}"), value.is_some());
            let Some(value) = value else { bail!("a counter cannot be read: {reply:?}") };
            self.shared
                .history
                .borrow_mut()
                .record_counter(&key, called, |_| Increment::Length(value));
        }
        Ok(())
    }

    fn record(&self, command: &str, reply: &str, succeeded: bool) {
        self.log(&format!("{command}: {reply}"));
        if !succeeded {
            self.shared.history.borrow_mut().n_errors += 1;
        }
    }

    fn some_key(&self) -> String {
        format!("key-{{{}}}", next_u64() % u64::from(self.shared.plan.shared_keys))
    }
}

/// Increments a counter twice in one transaction, and returns the last reply.
async fn increment_twice(connection: &mut Connection, key: &str) -> anyhow::Result<Value> {
    for words in [&["MULTI"][..], &["INCR", key], &["INCR", key]] {
        connection.call(words).await?;
    }
    Ok(match connection.call_in_run(&["EXEC"]).await? {
        Value::Array(Some(mut values)) => values.pop().unwrap_or(Value::Array(None)),
        reply => reply,
    })
}

/// Formats a reply as [`judge::key_group`] expects it.
pub(super) fn text_of(value: &Value) -> String {
    match value {
        Value::Simple(text) | Value::Bulk(Some(text)) => {
            String::from_utf8_lossy(text).trim_end_matches('_').to_owned()
        }
        Value::Integer(number) => number.to_string(),
        Value::Error(text) => format!("-{}", String::from_utf8_lossy(text)),
        Value::Bulk(None) | Value::Array(None) => "(nil)".to_owned(),
        Value::Array(Some(values)) => {
            format!("[{}]", values.iter().map(text_of).collect::<Vec<_>>().join(" "))
        }
        other => format!("{other:?}"),
    }
}
