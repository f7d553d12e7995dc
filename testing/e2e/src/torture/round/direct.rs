//! Shell. Clients that can read from a deposed leader. A router leaves a leader as soon as it
//! writes to the successor, so its clients rarely can. These connect to every replica of a shard,
//! past the router and the proxy, and read a counter that the next leader increments.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use ring::Point;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};

use super::{READY_TIMEOUT, RoundContext};
use crate::resp::{Client, frame};
use crate::{inventory, wait};

const INTERVAL: Duration = Duration::from_millis(10);
/// The number of reads to wait for before and after a fault.
const MIN_READS: u64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Read,
    Increment,
}

/// What the clients have seen.
#[derive(Default)]
struct Counter {
    key: String,
    highest: Cell<u64>,
    n_reads_by_replica: RefCell<BTreeMap<String, u64>>,
    violation: RefCell<Option<String>>,
}

/// Runs until it is dropped.
pub(super) struct DirectClients {
    counter: Rc<Counter>,
    _tasks: JoinSet<()>,
}

impl DirectClients {
    /// Starts the clients, and waits until the shard's `leader` serves them.
    pub(super) async fn start(
        ctx: &mut RoundContext<'_>,
        shard: &str,
        leader: &str,
    ) -> anyhow::Result<Self> {
        let owners = inventory::assignment(&ctx.cluster.membership().await?.document)?;
        let key = (0..1_000)
            .map(|number| format!("counter:{number}"))
            .find(|key| owners.get(Point::of(key.as_bytes())).is_some_and(|it| it == shard))
            .with_context(|| format!("{shard} owns no counter"))?;
        ctx.cluster.client().await?.words(&format!("INCR {key}")).await?;
        ctx.expected.counters.insert(key.clone());
        let counter = Rc::new(Counter { key, ..Counter::default() });
        let mut tasks = JoinSet::new();
        let mut replicas = ctx.cluster.processes()?;
        replicas.retain(|it| it.is("node", "") && it.option("--name") == Some(shard));
        for replica in replicas {
            for access in [Access::Read, Access::Increment] {
                let counter = Rc::clone(&counter);
                let name = replica.shard().context("a replica has no name")?;
                // Reads would wait behind an increment that a deposed leader cannot commit.
                if access == Access::Increment && name == leader {
                    continue;
                }
                let address = replica.option("--resp").context("a replica has no port")?.to_owned();
                tasks.spawn_local(async move {
                    loop {
                        // Followers and restarting replicas refuse or close connections.
                        let _ = counter.access(&name, &address, access).await;
                        sleep(INTERVAL).await;
                    }
                });
            }
        }
        counter.wait_for_reads().await?;
        Ok(Self { counter, _tasks: tasks })
    }

    /// Fails if a reply was stale. Otherwise describes which replicas have served reads.
    pub(super) async fn stop(self) -> anyhow::Result<String> {
        self.counter.wait_for_reads().await?;
        match self.counter.violation.take() {
            Some(violation) => Err(anyhow::Error::msg(violation)),
            None => Ok(format!("direct reads: {:?}", self.counter.n_reads_by_replica.take())),
        }
    }
}

impl Counter {
    /// Sends without waiting for replies, so that a frozen leader wakes up to reads that were sent
    /// after its successor's writes. Returns only when the connection fails.
    async fn access(&self, replica: &str, address: &str, access: Access) -> anyhow::Result<()> {
        let command = if access == Access::Read { "GET" } else { "INCR" };
        let request = frame(&[command.as_bytes(), self.key.as_bytes()]);
        let mut client = Client::connect(address).await?;
        let mut seen_when_sent = VecDeque::new();
        loop {
            seen_when_sent.push_back(self.highest.get());
            client.send(&request).await?;
            let next = Instant::now() + INTERVAL;
            while let Ok(reply) = timeout_at(next, client.read_reply()).await {
                let seen = seen_when_sent.pop_front().context("a reply without a request")?;
                self.record(replica, access, seen, reply?.text().parse()?);
            }
        }
    }

    /// Checks the `value` in the reply to a request that was sent after a client had `seen` one.
    fn record(&self, replica: &str, access: Access, seen: u64, value: u64) {
        if value < seen + u64::from(access == Access::Increment) {
            let text = format!("stale {access:?}: {replica} returned {value} after {seen}");
            self.violation.borrow_mut().get_or_insert(text);
        }
        self.highest.set(self.highest.get().max(value));
        if access == Access::Read {
            *self.n_reads_by_replica.borrow_mut().entry(replica.to_owned()).or_default() += 1;
        }
    }

    async fn wait_for_reads(&self) -> anyhow::Result<()> {
        let n_reads = || self.n_reads_by_replica.borrow().values().sum::<u64>();
        let goal = n_reads() + MIN_READS;
        wait::until("a replica serves direct reads", READY_TIMEOUT, async || {
            ensure!(n_reads() >= goal);
            Ok(())
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outdated_read_or_a_repeated_increment_is_a_violation() {
        let is_violation = |access, value| {
            let counter = Counter::default();
            counter.record("kv-0", access, 5, value);
            counter.violation.take().is_some()
        };
        assert_eq!([4, 5].map(|value| is_violation(Access::Read, value)), [true, false]);
        assert_eq!([5, 6].map(|value| is_violation(Access::Increment, value)), [true, false]);
    }
}
