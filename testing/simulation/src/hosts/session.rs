//! Shell. A connection of a client of the queue workload.

use std::time::Duration;

use anyhow::{Context as _, bail};
use judge::client_error::ErrorKind;
use resp::Value;
use shell::simulation::next_u64;
use tokio::time::sleep;

use super::connection::Connection;
use crate::collection::element;
use crate::shared::{Phase, Shared};
use crate::violation::Invariant;

/// Maximum think time between operations.
pub(super) const MAX_THINK_US: u64 = 60_000;

pub(super) enum Outcome {
    Done(Value),
    Refused,
    Unknown,
}

/// A connection that is reopened after a failure.
pub(super) struct QueueClient<'a> {
    pub(super) shared: &'a Shared,
    number: usize,
    connection: Option<Connection>,
}

impl<'a> QueueClient<'a> {
    pub(super) const fn new(shared: &'a Shared, number: usize) -> Self {
        Self { shared, number, connection: None }
    }

    /// Waits for a think time. Returns whether the workload continues.
    pub(super) async fn think(&self) -> bool {
        sleep(Duration::from_micros(next_u64() % (MAX_THINK_US * self.shared.plan.think_factor)))
            .await;
        self.shared.phase.get() == Phase::Workload
    }

    /// Sends `words` followed by elements. Fails on an error that no fault explains.
    pub(super) async fn call(&mut self, words: &[&str], ids: &[u64]) -> anyhow::Result<Outcome> {
        if self.connection.is_none() {
            self.connection = Connection::to_any_router(self.shared).await.ok();
        }
        let Some(connection) = &mut self.connection else { return Ok(Outcome::Refused) };
        let elements: Vec<String> = ids.iter().copied().map(element).collect();
        let all: Vec<&str> = words.iter().copied().chain(elements.iter().map(|it| &**it)).collect();
        let (outcome, shown) = match connection.call_in_run(&all).await {
            Ok(Value::Error(error)) => {
                let error = String::from_utf8_lossy(&error).into_owned();
                match ErrorKind::from_reply(&error) {
                    kind if kind.is_refusal() => (Outcome::Refused, error),
                    ErrorKind::OutcomeUnknown => (Outcome::Unknown, error),
                    _ if error == "ERR no such key" && self.is_lost(words[1]) => {
                        (Outcome::Unknown, error)
                    }
                    _ => {
                        bail!(Invariant::NoUnexplainedError.violated(format!("{words:?}: {error}")))
                    }
                }
            }
            Ok(reply) => {
                let shown = format!("{:?} {:?}", reply.as_integer(), ids_of(&reply)?);
                (Outcome::Done(reply), shown)
            }
            Err(error) => {
                self.connection = None;
                (Outcome::Unknown, error.to_string())
            }
        };
        self.shared.log(&format!("client-{} {} {ids:?}: {shown}", self.number, words.join(" ")));
        let mut history = self.shared.history.borrow_mut();
        history.n_operations += 1;
        history.n_errors += u64::from(!matches!(outcome, Outcome::Done(_)));
        Ok(outcome)
    }

    pub(super) fn is_lost(&self, key: &str) -> bool {
        self.shared.history.borrow().is_lost(key)
    }
}

/// Returns the IDs of the elements in a reply. Fails if one is damaged.
pub(super) fn ids_of(reply: &Value) -> anyhow::Result<Vec<u64>> {
    match reply {
        Value::Array(Some(values)) => {
            Ok(values.iter().map(ids_of).collect::<anyhow::Result<Vec<_>>>()?.concat())
        }
        // BLPOP also returns its key, which ends with the hash tag.
        Value::Bulk(Some(bytes)) if !bytes.ends_with(b"}") => {
            let text = String::from_utf8_lossy(bytes);
            let id = text.split_once(':').and_then(|(id, _)| id.parse().ok());
            let id = id.filter(|id| element(*id) == text);
            Ok(vec![id.with_context(|| format!("the element {text:?} is damaged"))?])
        }
        _ => Ok(Vec::new()),
    }
}
