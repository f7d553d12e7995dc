//! Shell. Simulated clients of keyspace notifications and client tracking. Each key is written at
//! most once, so that no later write can make up for a lost event or invalidation.
//!
//! - NoSilentGap: a subscriber that stays connected gets the event of every later write, once.
//! - NoFalseEvent: the key of an event has been written.
//! - NoStaleCache: a tracking client that stays connected ends up with no outdated value.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use resp::Value;
use shell::simulation::next_u64;
use tokio::time::{Instant, sleep};

use super::below;
use super::connection::Connection;
use super::session::{Outcome, QueueClient};
use crate::coverage::Situation;
use crate::shared::{Observed, Shared};
use crate::violation::{Invariant, require};

const PREFIX: &str = "observed-";
const POLL_INTERVAL: Duration = Duration::from_millis(30);
/// Time after the last write in which the router must deliver the rest, or disconnect.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
/// A cache holds keys that are up to this many writes ahead.
const READ_AHEAD: u64 = 4;

/// Writes one key after another, on its shard or in a transaction across shards.
pub(super) async fn write(mut session: QueueClient<'_>, shared: &Shared) -> anyhow::Result<()> {
    let Observed { is_configured, next_key, acknowledged, .. } = &shared.observed;
    while shared.plan.has_observers && session.think().await {
        if !is_configured.get() {
            let reply = configure(shared).await;
            is_configured.set(is_configured.get() || matches!(reply, Ok(Value::Simple(_))));
            continue;
        }
        let number = next_key.replace(next_key.get() + 1);
        let key = key(number);
        let other = format!("other-{number}");
        let words = match below(3) {
            0 => vec!["MSET", &key, "x", &other, "x"],
            _ => vec!["SET", &key, "x"],
        };
        if let Outcome::Done(_) = session.call(&words, &[]).await? {
            acknowledged.borrow_mut().insert(number);
        }
    }
    Ok(())
}

async fn configure(shared: &Shared) -> anyhow::Result<Value> {
    let mut connection = Connection::to_any_router(shared).await?;
    connection.call(&["CONFIG", "SET", "notify-keyspace-events", "E$"]).await
}

/// Subscribes again after each lost connection, and finally reads the keys of doubtful events.
pub(super) async fn subscribe(mut session: QueueClient<'_>, shared: &Shared) -> anyhow::Result<()> {
    let acknowledged = &shared.observed.acknowledged;
    let mut heard_of = BTreeSet::new();
    while shared.plan.has_observers && !is_over(shared) {
        let Ok(mut client) = Observer::start(shared, &["SUBSCRIBE", "__keyevent@0__:set"]).await
        else {
            continue;
        };
        let first = shared.observed.next_key.get();
        let mut received = BTreeSet::new();
        while let Ok((pushes, _)) = client.call(&["PING"]).await {
            for number in pushes.iter().filter_map(|push| number_of(push.get(2)?)) {
                require!(received.insert(number), NoSilentGap, "two events for {}", key(number));
                shared.coverage.count(Situation::KeyspaceEvent);
            }
            let missing =
                acknowledged.borrow().range(first..).copied().find(|it| !received.contains(it));
            let owed = missing.map(|number| format!("no event for {}", key(number)));
            if client.is_done(shared, owed).context(Invariant::NoSilentGap)? {
                break;
            }
        }
        heard_of.extend(received);
    }
    heard_of.retain(|number| !acknowledged.borrow().contains(number));
    for key in heard_of.into_iter().map(key) {
        let exists = loop {
            match session.call(&["EXISTS", &key], &[]).await? {
                Outcome::Done(reply) => break reply.as_integer() == Some(1),
                Outcome::Refused | Outcome::Unknown => sleep(POLL_INTERVAL).await,
            }
        };
        require!(exists || session.is_lost(&key), NoFalseEvent, "{key} was never written");
    }
    Ok(())
}

/// Caches the absence of the keys that are about to be written, and follows the invalidations.
pub(super) async fn cache(shared: &Shared) -> anyhow::Result<()> {
    let Observed { next_key, acknowledged, .. } = &shared.observed;
    while shared.plan.has_observers && !is_over(shared) {
        let modes = [
            &["CLIENT", "TRACKING", "ON"][..],
            &["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", PREFIX],
        ];
        let Ok(mut client) = Observer::start(shared, modes[below(2)]).await else { continue };
        let mut absent = BTreeSet::new();
        loop {
            // The latest key may be in the middle of its write.
            let number = next_key.get().saturating_sub(1) + next_u64() % READ_AHEAD;
            let key = key(number);
            let words = if absent.contains(&number) { vec!["PING"] } else { vec!["GET", &key] };
            let Ok((pushes, reply)) = client.call(&words).await else { break };
            for push in &pushes {
                match push.get(1).and_then(Value::as_slice) {
                    Some(keys) => {
                        shared.coverage.count(Situation::KeyInvalidated);
                        absent
                            .retain(|cached| !keys.iter().any(|it| number_of(it) == Some(*cached)));
                    }
                    None => {
                        shared.coverage.count(Situation::CacheFlushed);
                        absent.clear();
                    }
                }
            }
            // An acknowledged write can be lost with its disk, and the key is then really absent.
            absent.extend((reply == Value::Null).then_some(number));
            absent.retain(|it| !shared.history.borrow().is_lost(&self::key(*it)));
            let stale = absent.intersection(&acknowledged.borrow()).next().copied();
            if client.is_done(shared, stale.map(self::key)).context(Invariant::NoStaleCache)? {
                break;
            }
        }
    }
    Ok(())
}

/// A RESP3 connection that receives pushed messages.
struct Observer {
    connection: Connection,
    /// When the client first saw that the workload had ended.
    ended_at: Option<Instant>,
}

impl Observer {
    /// Connects, and sends the command that starts the messages.
    async fn start(shared: &Shared, words: &[&str]) -> anyhow::Result<Self> {
        sleep(POLL_INTERVAL).await;
        let mut connection = Connection::to_any_router(shared).await?;
        for words in [&["HELLO", "3"], words] {
            let reply = connection.call(words).await?;
            ensure!(!matches!(reply, Value::Error(_)), "{reply:?}");
        }
        Ok(Self { connection, ended_at: None })
    }

    /// Returns the messages that precede a command's reply, and that reply.
    async fn call(&mut self, words: &[&str]) -> anyhow::Result<(Vec<Vec<Value>>, Value)> {
        sleep(POLL_INTERVAL).await;
        let mut pushes = Vec::new();
        let mut reply = self.connection.call(words).await?;
        while let Value::Push(push) = reply {
            pushes.push(push);
            reply = self.connection.receive().await?;
        }
        Ok((pushes, reply))
    }

    /// Whether the workload has ended and nothing is `owed`. Fails if it stays owed for too long.
    fn is_done(&mut self, shared: &Shared, owed: Option<String>) -> anyhow::Result<bool> {
        let Some(violation) = owed else { return Ok(is_over(shared)) };
        let waited =
            is_over(shared).then(|| self.ended_at.get_or_insert_with(Instant::now).elapsed());
        ensure!(waited < Some(DELIVERY_TIMEOUT), violation);
        Ok(false)
    }
}

fn is_over(shared: &Shared) -> bool {
    shared.n_idle.get() == shared.plan.clients
}

fn key(number: u64) -> String {
    format!("{PREFIX}{number}")
}

fn number_of(key: &Value) -> Option<u64> {
    std::str::from_utf8(key.as_bytes()?).ok()?.strip_prefix(PREFIX)?.parse().ok()
}
