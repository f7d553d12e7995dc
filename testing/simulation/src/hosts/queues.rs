//! Shell. A simulated client of the queue workload. On separate connections, it pushes to shared
//! queues, pops from them, fills and discards lists of its own, publishes and subscribes.
//! It also runs the clients of [`observers`].

use std::time::Duration;

use anyhow::Context as _;
use shell::simulation::next_u64;
use tokio::time::sleep;

use super::session::{MAX_THINK_US, Outcome, QueueClient, ids_of};
use super::subscriber::{self, CHANNEL};
use super::{below, observers};
use crate::plan::QUEUES;
use crate::shared::Shared;
use crate::violation::{Invariant, require};

const RETRY_INTERVAL: Duration = Duration::from_millis(30);
/// Maximum number of elements in one push. Two such pushes fill several pages.
const MAX_BATCH: u64 = 16;
/// Number of lists of its own that a client works on at a time.
const OWN_LISTS: usize = 6;

/// Runs the workload and the final reads. Fails if it finds a violation.
pub(super) async fn run(shared: &Shared, number: usize) -> anyhow::Result<()> {
    let session = || QueueClient::new(shared, number);
    let work = async {
        tokio::try_join!(
            session().produce(),
            session().consume(),
            session().use_own_lists(),
            session().publish(),
            observers::write(session(), shared)
        )?;
        shared.n_idle.set(shared.n_idle.get() + 1);
        if number == 0 { session().check_queues().await } else { Ok(()) }
    };
    let observing = async {
        tokio::try_join!(observers::subscribe(session(), shared), observers::cache(shared))
    };
    tokio::try_join!(work, subscriber::run(shared, number), observing)?;
    Ok(())
}

/// A list that only one client uses, and what it must contain.
struct OwnList {
    key: String,
    ids: Vec<u64>,
}

impl QueueClient<'_> {
    async fn produce(mut self) -> anyhow::Result<()> {
        while self.think().await {
            // Producers are slower than consumers.
            sleep(Duration::from_micros(next_u64() % (2 * MAX_THINK_US))).await;
            // The first queue grows to many pages. The others are often empty, so pops block.
            let queue = below(QUEUES);
            let ids = self.new_ids(if queue == 0 { 1 + next_u64() % MAX_BATCH } else { 1 });
            let outcome = self.call(&["RPUSH", &queue_keys(queue)[0]], &ids).await?;
            let ledger = &mut self.shared.ledgers.borrow_mut()[queue];
            ledger.sent.extend(ids.iter().filter(|_| !matches!(outcome, Outcome::Refused)));
            ledger.acknowledged.extend(ids.iter().filter(|_| matches!(outcome, Outcome::Done(_))));
        }
        Ok(())
    }

    async fn consume(mut self) -> anyhow::Result<()> {
        while self.think().await {
            let queue = below(QUEUES);
            let [waiting, active] = &queue_keys(queue);
            let timeout = ["0.05", "0.3", "1.5"][below(3)];
            let (words, n_popped) = match below(5) {
                0 if queue == 0 => (vec!["LPOP", waiting, "12"], 12),
                0 => (vec!["RPOP", waiting], 1),
                1 => (vec!["BLMOVE", waiting, active, "LEFT", "RIGHT", timeout], 0),
                _ => (vec!["BLPOP", active, waiting, timeout], 1),
            };
            let outcome = self.call(&words, &[]).await?;
            let ledger = &mut self.shared.ledgers.borrow_mut()[queue];
            match outcome {
                Outcome::Done(reply) if n_popped > 0 => ledger.received.extend(ids_of(&reply)?),
                Outcome::Unknown => ledger.n_uncertain += n_popped,
                Outcome::Done(_) | Outcome::Refused => {}
            }
        }
        Ok(())
    }

    async fn publish(mut self) -> anyhow::Result<()> {
        const PUBLISH: &str = "return redis.call('PUBLISH', ARGV[1], ARGV[2])";
        while self.think().await {
            let id = self.shared.history.borrow_mut().new_value();
            let (key, message) = (self.new_list().key, id.to_string());
            let words = match below(4) {
                0 => vec!["PUBLISH", CHANNEL, &message],
                1 => vec!["SPUBLISH", CHANNEL, &message],
                2 => {
                    vec!["EVAL", PUBLISH, "2", &key, &message, CHANNEL, &message]
                }
                _ => vec!["EVAL", PUBLISH, "1", &key, CHANNEL, &message],
            };
            if let Outcome::Done(_) = self.call(&words, &[]).await? {
                let acknowledged_at = self.shared.history.borrow_mut().new_value();
                self.shared.published.borrow_mut().insert(id, acknowledged_at);
            }
        }
        Ok(())
    }

    /// Reads what is left in the queues once all clients are idle, and checks their ledgers.
    async fn check_queues(mut self) -> anyhow::Result<()> {
        const READ_BOTH: &str = "return {redis.call('LRANGE', KEYS[1], 0, -1), \
            redis.call('LRANGE', KEYS[2], 0, -1)}";
        while self.shared.n_idle.get() < self.shared.plan.clients {
            sleep(RETRY_INTERVAL).await;
        }
        for queue in 0..QUEUES {
            let [waiting, active] = &queue_keys(queue);
            let left = self.read(&["EVAL", READ_BOTH, "2", waiting, active]).await?;
            let ledger = &mut self.shared.ledgers.borrow_mut()[queue];
            ledger.received.extend(left);
            if !self.is_lost(waiting) {
                ledger.check().context(waiting.clone()).context(Invariant::PoppedOnce)?;
            }
        }
        Ok(())
    }

    async fn use_own_lists(mut self) -> anyhow::Result<()> {
        let mut lists: [OwnList; OWN_LISTS] = std::array::from_fn(|_| self.new_list());
        while self.think().await {
            self.change(&mut lists[below(OWN_LISTS)]).await?;
        }
        for list in &lists {
            self.verify(list).await?;
        }
        Ok(())
    }

    /// Applies a random command. A list whose content is no longer known is replaced by a new one.
    async fn change(&mut self, list: &mut OwnList) -> anyhow::Result<()> {
        let (key, mut ids) = (list.key.clone(), list.ids.clone());
        let (outcome, next) = match if ids.is_empty() { 7 } else { below(16) } {
            0 => return self.verify(list).await,
            1 => (self.call(&["DEL", &key], &[]).await?, OwnList { key, ids: Vec::new() }),
            2 => (self.call(&["SET", &key, "x"], &[]).await?, self.new_list()),
            3 => (self.call(&["PEXPIRE", &key, "300"], &[]).await?, self.new_list()),
            choice @ (4 | 5) => {
                // Within a slot, the pages stay where they are. Between slots, they are copied.
                let target = if choice == 4 { format!("{key}+") } else { self.new_list().key };
                (self.call(&["RENAME", &key, &target], &[]).await?, OwnList { key: target, ids })
            }
            6 => {
                let start = below(ids.len());
                let outcome = self.call(&["LTRIM", &key, &start.to_string(), "-1"], &[]).await?;
                (outcome, OwnList { key, ids: ids.split_off(start) })
            }
            _ => {
                let new = self.new_ids(1 + next_u64() % MAX_BATCH);
                ids.extend(&new);
                (self.call(&["RPUSH", &key], &new).await?, OwnList { key, ids })
            }
        };
        match outcome {
            Outcome::Done(_) if !self.is_lost(&list.key) => *list = next,
            Outcome::Done(_) | Outcome::Unknown => *list = self.new_list(),
            Outcome::Refused => {}
        }
        Ok(())
    }

    async fn verify(&mut self, OwnList { key, ids }: &OwnList) -> anyhow::Result<()> {
        let found = self.read(&["LRANGE", key, "0", "-1"]).await?;
        require!(found == *ids || self.is_lost(key), NoLostAck, "{key} has {found:?}, not {ids:?}");
        Ok(())
    }

    /// Repeats a read until it succeeds, and returns its elements.
    async fn read(&mut self, words: &[&str]) -> anyhow::Result<Vec<u64>> {
        loop {
            if let Outcome::Done(reply) = self.call(words, &[]).await? {
                return ids_of(&reply);
            }
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn new_ids(&self, count: u64) -> Vec<u64> {
        (0..count).map(|_| self.shared.history.borrow_mut().new_value()).collect()
    }

    fn new_list(&self) -> OwnList {
        let tag = self.shared.history.borrow_mut().new_value();
        OwnList { key: format!("list-{{{tag}}}"), ids: Vec::new() }
    }
}

/// The two lists of a queue. Consumers move some elements from the first to the second.
fn queue_keys(queue: usize) -> [String; 2] {
    ["waiting", "active"].map(|name| format!("{name}-{{queue-{queue}}}"))
}
