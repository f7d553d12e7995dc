//! Shell. A pipelined connection that is reopened after a failure. In a calm run, it checks that
//! every request makes progress.

use std::time::Duration;

use judge::client_error::ErrorKind;
use resp::Value;
use shell::simulation::next_u64;
use tokio::time::{Instant, sleep};

use crate::collection::{Words, words};
use crate::coverage::Situation;
use crate::hosts::client::text_of;
use crate::hosts::connection::Connection;
use crate::hosts::{RESP_PORT, below};
use crate::shared::{Phase, Shared};
use crate::violation::require;

pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(30);
/// Maximum think time between operations.
const MAX_THINK_US: u64 = 40_000;
/// After the faults and this many operations, clients slow down. A shard may need half a minute to
/// retire, because its markers must be collected first.
const ENOUGH_OPERATIONS: u64 = 4_000;
const IDLE_THINK_FACTOR: u64 = 20;
/// The longest wait for a reply in a calm run, before and after a router has failed.
const MAX_CONTENDED_WAIT: Duration = Duration::from_secs(2);
const MAX_BLOCKED_WAIT: Duration = Duration::from_secs(5);

pub(super) struct PipelinedClient<'a> {
    pub(super) shared: &'a Shared,
    number: usize,
    router: usize,
    /// Whether it always reconnects to the same router.
    is_pinned: bool,
    connection: Option<Connection>,
}

impl<'a> PipelinedClient<'a> {
    pub(super) const fn new(shared: &'a Shared, number: usize) -> Self {
        Self { shared, number, router: 0, is_pinned: false, connection: None }
    }

    pub(super) fn pinned_to(self, router: usize) -> Self {
        Self { router, is_pinned: true, ..self }
    }

    /// Waits until a router reaches all shards.
    pub(super) async fn wait_for_cluster(mut self) {
        while !matches!(self.call(&[words("DBSIZE")]).await, Ok(Some(Value::Integer(_)))) {
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Waits for a think time and for a connection. Returns whether the workload continues.
    pub(super) async fn think(&mut self) -> bool {
        let n_operations = self.shared.history.borrow().n_operations;
        let is_idling = self.shared.is_healed.get() && n_operations > ENOUGH_OPERATIONS;
        let factor = if is_idling { IDLE_THINK_FACTOR } else { self.shared.plan.think_factor };
        let think_us = next_u64() % (MAX_THINK_US * factor);
        sleep(Duration::from_micros(think_us)).await;
        // Without this, all clients would end up on the router that has lived the longest.
        self.connection.take_if(|_| below(20) == 0);
        self.connect().await;
        self.shared.phase.get() == Phase::Workload
    }

    pub(super) async fn connect(&mut self) {
        while self.connection.is_none() {
            if !self.is_pinned {
                self.router = below(self.shared.plan.routers);
            }
            let address = format!("router-{}:{RESP_PORT}", self.router);
            let opening =
                tokio::time::timeout(4 * RETRY_INTERVAL, Connection::open(self.shared, &address));
            match opening.await {
                Ok(Ok(connection)) => self.connection = Some(connection),
                _ => sleep(RETRY_INTERVAL).await,
            }
        }
    }

    pub(super) async fn call(&mut self, requests: &[Words]) -> anyhow::Result<Option<Value>> {
        self.send(requests).await;
        self.receive(requests).await
    }

    /// Sends requests in one write.
    pub(super) async fn send(&mut self, requests: impl IntoIterator<Item = &Words>) {
        self.connect().await;
        self.send_more(requests).await;
    }

    /// Like [`Self::send`], but only on the connection of the previous requests.
    pub(super) async fn send_more(&mut self, requests: impl IntoIterator<Item = &Words>) {
        if let Some(connection) = &mut self.connection
            && connection.send(requests).await.is_err()
        {
            self.connection = None;
        }
    }

    /// Reads the replies to requests that have been sent. Returns the last one, or `None` if the
    /// connection has failed.
    pub(super) async fn receive(&mut self, requests: &[Words]) -> anyhow::Result<Option<Value>> {
        let started = Instant::now();
        let mut reply = None;
        for _ in requests {
            let Some(connection) = &mut self.connection else { break };
            reply = connection.receive().await.ok();
            self.connection.take_if(|_| reply.is_none());
        }
        let waited = started.elapsed();
        let text = reply.as_ref().map_or("-no reply".to_owned(), text_of);
        let shown = requests.iter().flatten().filter(|word| !word.contains("redis.call"));
        let shown = Vec::from_iter(shown.map(|word| word.trim_end_matches('_'))).join(" ");
        let line = format!("{shown} on router-{} after {waited:?}: {text}", self.router);
        self.shared.log(&format!("client-{} {line}", self.number));

        let error = text.strip_prefix('-').map(ErrorKind::from_reply);
        let mut history = self.shared.history.borrow_mut();
        history.n_operations += 1;
        history.n_errors += u64::from(error.is_some());
        match error {
            Some(ErrorKind::DiskFull) => self.shared.coverage.count(Situation::DiskFull),
            Some(ErrorKind::OutcomeUnknown) => {
                self.shared.coverage.count(Situation::OutcomeUnknown);
            }
            _ => {}
        }
        if self.shared.plan.is_calm {
            let dead = self.shared.failed_router.get();
            if dead != Some(self.router) && waited >= MAX_CONTENDED_WAIT {
                require!(dead.is_some(), NoStarvation, "{line}");
                require!(waited < MAX_BLOCKED_WAIT, PromptRecovery, "{line}");
                self.shared.coverage.count(Situation::BlockedByDeadRouter);
            }
        }
        Ok(reply)
    }
}

/// `rest` starts with the number of keys.
pub(super) fn eval(script: &str, rest: Words) -> Words {
    [vec!["EVAL".to_owned(), script.to_owned()], rest].concat()
}

/// Converts the reply to TIME into Unix microseconds.
pub(super) fn micros_of(time: &Value) -> Option<u64> {
    let Value::Array(Some(parts)) = time else { return None };
    let number = |index: usize| text_of(parts.get(index)?).parse::<u64>().ok();
    Some(number(0)? * 1_000_000 + number(1)?)
}
