//! Shell. A client's connection to one database, for the workloads that use several.

use std::time::Duration;

use anyhow::Context as _;
use judge::client_error::ErrorKind;
use resp::Value;
use ring::DatabaseSet;
use shell::simulation::next_u64;
use tokio::time::sleep;

use super::connection::Connection;
use super::session::Outcome;
use crate::collection::{Collection, Type, Words};
use crate::shared::{Phase, Shared};
use crate::violation::Invariant;

const RETRY_INTERVAL: Duration = Duration::from_millis(30);

/// The databases with odd numbers.
pub(super) fn colocated_databases() -> DatabaseSet {
    (1..DatabaseSet::CAPACITY).step_by(2).collect()
}

/// Waits until the ring has the [`colocated_databases`].
pub(super) async fn wait_for_colocation(shared: &Shared) -> anyhow::Result<()> {
    let mut documents = shared.document.subscribe();
    let is_colocated = documents.wait_for(|(_, document)| {
        document.as_ref().is_some_and(|ring| ring.colocated_databases == colocated_databases())
    });
    drop(is_colocated.await?);
    Ok(())
}

/// A connection that is reopened after a failure, to any router.
pub(super) struct DatabaseClient<'a> {
    shared: &'a Shared,
    number: usize,
    database: u8,
    connection: Option<Connection>,
}

impl<'a> DatabaseClient<'a> {
    pub(super) const fn new(shared: &'a Shared, number: usize, database: u8) -> Self {
        Self { shared, number, database, connection: None }
    }

    pub(super) const fn database(&self) -> u8 {
        self.database
    }

    pub(super) fn select(&mut self, database: u8) {
        self.database = database;
        self.connection = None;
    }

    /// Waits for a think time. Returns whether the workload continues.
    pub(super) async fn think(&self, max_us: u64) -> bool {
        sleep(Duration::from_micros(next_u64() % (max_us * self.shared.plan.think_factor))).await;
        self.shared.phase.get() == Phase::Workload
    }

    /// Repeats a [`Self::call`] that only reads until it succeeds.
    pub(super) async fn read(&mut self, commands: &[Words]) -> anyhow::Result<Value> {
        loop {
            if let Outcome::Done(reply) = self.call(commands).await? {
                return Ok(reply);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Sends a command, or several as a transaction. Fails on an error that no fault explains.
    pub(super) async fn call(&mut self, commands: &[Words]) -> anyhow::Result<Outcome> {
        let names: Vec<_> = commands.iter().map(|words| &words[..words.len().min(2)]).collect();
        let reply = self.send(commands).await;
        let shown = match &reply {
            Ok(Value::Error(_)) | Err(_) => format!("{reply:?}"),
            Ok(reply) => format!("{:?} {:?}", reply.as_integer(), reply.as_slice().map(<[_]>::len)),
        };
        self.shared.log(&format!("client-{} {names:?}: {shown}", self.number));
        let outcome = reply.map_or(Ok(Outcome::Unknown), outcome_of);
        let mut history = self.shared.history.borrow_mut();
        history.n_operations += 1;
        history.n_errors += u64::from(!matches!(outcome, Ok(Outcome::Done(_))));
        outcome.with_context(|| format!("{names:?}"))
    }

    /// Returns the last reply, or the first error. The connection is kept only after a success.
    async fn send(&mut self, commands: &[Words]) -> anyhow::Result<Value> {
        let database = self.database.to_string();
        let mut requests: Vec<Vec<&str>> =
            commands.iter().map(|words| words.iter().map(String::as_str).collect()).collect();
        if commands.len() > 1 {
            requests.insert(0, vec!["MULTI"]);
            requests.push(vec!["EXEC"]);
        }
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => {
                requests.insert(0, vec!["SELECT", &database]);
                Connection::to_any_router(self.shared).await?
            }
        };
        let mut reply = Value::Null;
        for (index, words) in requests.iter().enumerate() {
            reply = if index + 1 < requests.len() {
                connection.call(words).await?
            } else {
                connection.call_in_run(words).await?
            };
            if let Value::Error(_) = reply {
                return Ok(reply);
            }
        }
        self.connection = Some(connection);
        Ok(reply)
    }
}

fn outcome_of(reply: Value) -> anyhow::Result<Outcome> {
    let Value::Error(error) = &reply else { return Ok(Outcome::Done(reply)) };
    let error = String::from_utf8_lossy(error);
    match ErrorKind::from_reply(&error) {
        kind if kind.is_refusal() => Ok(Outcome::Refused),
        ErrorKind::OutcomeUnknown => Ok(Outcome::Unknown),
        _ => Err(Invariant::NoUnexplainedError.violated(error)),
    }
}

/// An empty value with an unused key.
pub(super) fn new_value(shared: &Shared, kind: Type) -> Collection {
    let key = format!("{kind:?}-{}", shared.history.borrow_mut().new_value());
    Collection { key, kind, ids: Vec::new() }
}

/// Flattens a reply.
pub(super) fn strings_of(reply: &Value) -> Words {
    match reply {
        Value::Array(Some(values)) => values.iter().flat_map(strings_of).collect(),
        Value::Bulk(Some(bytes)) => vec![String::from_utf8_lossy(bytes).into_owned()],
        Value::Bulk(None) => Vec::new(),
        other => vec![format!("{other:?}")],
    }
}
