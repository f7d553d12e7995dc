//! Shell. A simulated client that changes values of every type in a database of its own, and
//! compares them with a model. Every other client has a colocated database, in which it also
//! changes several keys in one transaction.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use judge::client_error::ErrorKind;
use resp::Value;
use ring::DatabaseSet;
use shell::simulation::next_u64;
use tokio::time::sleep;

use super::client::Connection;
use super::session::Outcome;
use super::{RESP_PORT, below};
use crate::collection::{Collection, Type, Words};
use crate::coverage::Situation;
use crate::plan::ROUTERS;
use crate::shared::{Phase, Shared};

const RETRY_INTERVAL: Duration = Duration::from_millis(30);
/// Maximum think time between operations.
const MAX_THINK_US: u64 = 30_000;
/// Maximum number of elements that one change adds or removes.
const MAX_BATCH: usize = 8;
/// A hash with this many fields has pages. The other types get them after a few changes.
const PAGED_HASH_FIELDS: usize = 32;
/// The distance between the databases of one client. There are no more clients than this.
const DATABASE_STRIDE: u8 = 4;

/// The databases with odd numbers.
pub(super) fn colocated_databases() -> DatabaseSet {
    (1..DatabaseSet::CAPACITY).step_by(2).collect()
}

/// Runs the workload and the final reads. Fails if it finds a violation.
pub(crate) async fn run(shared: Rc<Shared>, number: usize) -> turmoil::Result {
    let mut client = Client {
        shared: &shared,
        number,
        database: 1 + u8::try_from(number)?,
        connection: None,
        values: Type::ALL.map(|kind| new_value(&shared, kind)),
        uncertain: Vec::new(),
    };
    client.run().await.map_err(|error| format!("{error:#}"))?;
    shared.n_finished.set(shared.n_finished.get() + 1);
    std::future::pending().await
}

struct Client<'a> {
    shared: &'a Shared,
    number: usize,
    database: u8,
    connection: Option<Connection>,
    values: [Collection; Type::ALL.len()],
    /// The values before and after each change whose outcome is unknown. Such a change may still
    /// take effect, so its keys are not written again.
    uncertain: Vec<[Vec<Collection>; 2]>,
}

impl Client<'_> {
    async fn run(&mut self) -> anyhow::Result<()> {
        let mut documents = self.shared.document.subscribe();
        let is_colocated = documents.wait_for(|(_, document)| {
            document.as_ref().is_some_and(|it| it.colocated_databases == colocated_databases())
        });
        drop(is_colocated.await?);
        while self.shared.phase.get() == Phase::Workload {
            sleep(Duration::from_micros(
                next_u64() % (MAX_THINK_US * self.shared.plan.think_factor),
            ))
            .await;
            let index = below(self.values.len());
            match below(100) {
                0 if self.database + DATABASE_STRIDE < DatabaseSet::CAPACITY => {
                    self.flush().await?
                }
                0..25 => self.verify(&[vec![self.values[index].clone()]]).await?,
                25..45 if colocated_databases().contains(self.database) => {
                    self.change(&[index, (index + 1) % self.values.len()]).await?;
                }
                _ => self.change(&[index]).await?,
            }
        }
        self.verify_all().await
    }

    /// Changes these values atomically.
    async fn change(&mut self, indexes: &[usize]) -> anyhow::Result<()> {
        let before: Vec<_> = indexes.iter().map(|index| self.values[*index].clone()).collect();
        let mut after = before.clone();
        let commands: Vec<_> = after.iter_mut().flat_map(|value| self.some_change(value)).collect();
        let next = match self.call(&commands).await? {
            Outcome::Done(_) => {
                if indexes.len() > 1 {
                    self.shared.coverage.count(Situation::ColocatedTransaction);
                }
                after
            }
            Outcome::Refused => before,
            Outcome::Unknown => {
                let fresh = before.iter().map(|it| new_value(self.shared, it.kind)).collect();
                self.uncertain.push([before, after]);
                fresh
            }
        };
        for (index, value) in indexes.iter().zip(next) {
            self.values[*index] = value;
        }
        Ok(())
    }

    fn some_change(&self, value: &mut Collection) -> Vec<Words> {
        let count = 1 + below(MAX_BATCH);
        match below(20) {
            0 => vec![value.remove(usize::MAX)],
            1..6 => vec![value.remove(count)],
            choice => {
                let starts_large =
                    value.ids.is_empty() && choice % 2 == 0 && value.kind == Type::Hash;
                let count = if starts_large { PAGED_HASH_FIELDS } else { count };
                let mut history = self.shared.history.borrow_mut();
                value.add(&(0..count).map(|_| history.new_value()).collect::<Vec<_>>())
            }
        }
    }

    /// A flush that fails may be partial, or take effect later. The client then moves on to its
    /// next database.
    async fn flush(&mut self) -> anyhow::Result<()> {
        self.verify_all().await?;
        if let Outcome::Done(_) = self.call(&[vec!["FLUSHDB".to_owned()]]).await? {
            self.shared.coverage.count(Situation::Flush);
        } else {
            self.database += DATABASE_STRIDE;
            self.connection = None;
        }
        self.values.iter_mut().for_each(|value| value.ids.clear());
        Ok(())
    }

    async fn verify_all(&mut self) -> anyhow::Result<()> {
        for value in self.values.clone() {
            self.verify(&[vec![value]]).await?;
        }
        for states in std::mem::take(&mut self.uncertain) {
            self.verify(&states).await?;
        }
        Ok(())
    }

    /// Reads some keys atomically, and checks that they are in one of these states.
    async fn verify(&mut self, states: &[Vec<Collection>]) -> anyhow::Result<()> {
        let reads: Vec<_> = states[0].iter().map(Collection::read).collect();
        let reply = loop {
            if let Outcome::Done(reply) = self.call(&reads).await? {
                break reply;
            }
            sleep(RETRY_INTERVAL).await;
        };
        let found: Vec<Words> = match reply.as_slice() {
            Some(replies) if reads.len() > 1 => replies.iter().map(strings_of).collect(),
            _ => vec![strings_of(&reply)],
        };
        let is_found = |state: &Vec<Collection>| {
            state.len() == found.len()
                && state.iter().zip(&found).all(|(value, strings)| value.matches(strings))
        };
        ensure!(
            states.iter().any(is_found),
            "NoLostAck: database {} has {}, not one of {states:?}",
            self.database,
            format!("{found:?}").replace('x', "")
        );
        Ok(())
    }

    /// Sends a command, or several as a transaction. Fails on an error that no fault explains.
    async fn call(&mut self, commands: &[Words]) -> anyhow::Result<Outcome> {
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
                Connection::open(&format!("router-{}:{RESP_PORT}", below(ROUTERS))).await?
            }
        };
        let mut reply = Value::Null;
        for words in requests {
            reply = connection.call(&words).await?;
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
        _ => bail!("{error}"),
    }
}

fn new_value(shared: &Shared, kind: Type) -> Collection {
    let key = format!("{kind:?}-{}", shared.history.borrow_mut().new_value());
    Collection { key, kind, ids: Vec::new() }
}

/// Flattens a reply.
fn strings_of(reply: &Value) -> Words {
    match reply {
        Value::Array(Some(values)) => values.iter().flat_map(strings_of).collect(),
        Value::Bulk(Some(bytes)) => vec![String::from_utf8_lossy(bytes).into_owned()],
        Value::Bulk(None) => Vec::new(),
        other => vec![format!("{other:?}")],
    }
}
