//! Pure. Picks out the hot, large and contended keys that are likely to hurt.

use std::time::Duration;

use rebalance::{ListedKey, Status};
use shard_api::KeyName;

use super::{Kind, Problem};
use crate::console::statistics::ContendedKey;

/// The share of its shard's commands at which a hot key becomes a problem.
pub(super) const MIN_HOT_SHARE: f64 = 0.25;
/// The rate at which a shard counts as busy. Below it, an uneven load does no harm.
pub(super) const MIN_BUSY_COMMANDS_PER_SECOND: u64 = 1_000;
/// The size at which reading or writing a key holds up its shard for milliseconds.
pub(super) const MIN_HARMFUL_KEY_BYTES: u64 = 4 * MIB;
const MIB: u64 = 1 << 20;
/// The rate of conflicts at which a key is locked for much of the time.
pub(super) const MIN_CONFLICTS_PER_SECOND: f64 = 100.0;
/// A shorter burst of conflicts is no reason to change an application.
const CONTENTION_GRACE: Duration = Duration::from_secs(10);

/// Reports the worst key of each kind. The status lists the others.
pub(super) fn problems(status: &Status) -> impl Iterator<Item = Problem> {
    hot_key(status).into_iter().chain(large_key(status))
}

fn hot_key(status: &Status) -> Option<Problem> {
    let is_busy = |name: &str| {
        let shard = status.shards.iter().find(|shard| shard.name == name);
        shard.is_some_and(|shard| shard.commands_per_second >= Some(MIN_BUSY_COMMANDS_PER_SECOND))
    };
    let mut keys = status.hot_keys.iter();
    let ListedKey { key, shard } =
        keys.find(|listed| listed.key.share >= MIN_HOT_SHARE && is_busy(&listed.shard))?;
    let (name, percent) = (describe(&key.name), key.share * 100.0);
    let summary = format!("{name} receives {percent:.0}% of the commands on {shard}.");
    let remedy = "Adding shards does not spread the load of a single key. Cache the value in your \
                  application, or split it across several keys.";
    Some(Problem::new(Kind::HotKey, summary, remedy).with_topic("hot-keys"))
}

fn large_key(status: &Status) -> Option<Problem> {
    // A command touches only a few pages of a collection, however long that is.
    let largest = status.large_keys.iter().find(|it| it.key.collection.is_none());
    let ListedKey { key, shard } = largest.filter(|it| it.key.bytes >= MIN_HARMFUL_KEY_BYTES)?;
    let (name, mebibytes) = (describe(&key.name), key.bytes as f64 / MIB as f64);
    let summary = format!("{name} on {shard} takes up {mebibytes:.1} MiB.");
    let remedy = "Other commands on the shard wait while this key is read or written. Split it \
                  into smaller keys, or keep the value elsewhere.";
    Some(Problem::new(Kind::LargeKey, summary, remedy).with_topic("large-keys"))
}

/// Only the remedy names the key: the summary is public, and must stay the same when the keys of
/// one queue take turns at the top.
pub(super) fn contention(key: &ContendedKey) -> Option<Problem> {
    let rate = key.conflicts_per_second;
    if rate < MIN_CONFLICTS_PER_SECOND {
        return None;
    }
    let summary = "Transactions across shards keep waiting for the same keys.";
    // The console would show text between backticks as code.
    let name = describe(&key.name).replace('`', "\\x60");
    let remedy = format!(
        "They stay correct, but are slower. Give keys that are used together the same hash tag, or \
         move them to a colocated database. {name} has about {rate:.0} conflicts a second."
    );
    let problem = Problem::new(Kind::ContendedKeys, summary, remedy).with_topic("contended-keys");
    Some(problem.with_grace(CONTENTION_GRACE))
}

fn describe(name: &KeyName) -> String {
    match name.database {
        0 => format!("The key {name}"),
        database => format!("The key {name} in database {database}"),
    }
}
