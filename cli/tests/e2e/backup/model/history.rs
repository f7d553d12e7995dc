//! Generates what happens to a cluster, and keeps track of the data that a restore should give.

use std::collections::{BTreeMap, BTreeSet};

use e2e::random::Random;

/// Values by database and key.
pub(super) type Data = BTreeMap<(u8, String), Item>;

/// The value of a key, or a stored user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Item {
    Text(String),
    /// The offsets of the bits of a bitmap, which takes far less space than its length.
    Sparse(BTreeSet<usize>),
    List(Vec<String>),
    /// Whether a user is on, the hash of its password, and the pattern of its keys.
    User(String),
}

impl Item {
    /// The commands that create it under a name that is not in use.
    pub(super) fn commands(&self, name: &str) -> Vec<String> {
        match self {
            Self::Text(text) => vec![format!("SET {name} {text}")],
            Self::Sparse(bits) => bits.iter().map(|bit| format!("SETBIT {name} {bit} 1")).collect(),
            Self::List(all) => {
                all.chunks(10).map(|it| format!("RPUSH {name} {}", it.join(" "))).collect()
            }
            Self::User(rules) => vec![format!("ACL SETUSER {name} {rules} +@read")],
        }
    }
}

/// The databases that clients write to and flush.
pub(super) const DATABASES: [u8; 2] = [0, 2];
/// The database that has a size limit.
pub(super) const LIMITED_DATABASE: u8 = 1;
/// Stands for the stored users in [`Data`]. No database has this number.
pub(super) const USERS: u8 = u8::MAX;
/// The name of the large list in [`Data`]. In a cluster, it has this name with any suffix.
pub(super) const RENAMED: &str = "renamed";
const N_KEYS: u32 = 40;
const N_USERS: u32 = 4;
/// The range of the bits of a sparse string, which makes it 64 to 128 KiB long.
const BITS: u32 = 1 << 19;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Write,
    Flush(u8),
    Backup,
    /// Removes a shard and adds it again between two restore points, which loses nothing.
    Rescale,
    /// Writes while no archiver runs.
    Outage,
    /// The last shard loses its volume.
    Loss(Reaction),
    /// Takes a backup while a list is renamed that is too large for a transaction.
    Rename,
    /// Takes the limited database far over its limit, with one command.
    Fill,
}

/// What the owner does after accepting a loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reaction {
    RemoveShard,
    RestoreShard,
    Nothing,
}

/// Any three consecutive seeds have each reaction, and a large rename, which slows all later
/// restores. Every history has each other kind of step.
pub(super) fn generate(seed: u64, random: &mut Random) -> Vec<Step> {
    let reaction =
        [Reaction::RemoveShard, Reaction::RestoreShard, Reaction::Nothing][seed as usize % 3];
    let flush = Step::Flush(*random.one_of(&DATABASES));
    let mut rest = vec![Step::Backup, flush, Step::Rescale, Step::Outage, Step::Loss(reaction)];
    let mut steps = vec![Step::Write, Step::Backup, Step::Write];
    while !rest.is_empty() {
        steps.push(rest.swap_remove(random.below(rest.len() as u32) as usize));
    }
    steps.extend((reaction == Reaction::RestoreShard).then_some(Step::Rename));
    steps.push(Step::Fill);
    steps
}

/// Random changes, each of which replaces or deletes a key or a user.
pub(super) fn changes(random: &mut Random) -> Vec<((u8, String), Option<Item>)> {
    let mut changes = Vec::new();
    for _ in 0..N_KEYS {
        let key = (*random.one_of(&DATABASES), format!("key-{}", random.below(N_KEYS)));
        let item = match random.once_in(8) {
            true => Item::Sparse((0..3).map(|_| (BITS + random.below(BITS)) as usize).collect()),
            false => Item::Text(random.next().to_string()),
        };
        changes.push((key, (!random.once_in(5)).then_some(item)));
    }
    for _ in 0..N_USERS {
        let name = (USERS, format!("user-{}", random.below(N_USERS)));
        let state = *random.one_of(&["on", "off"]);
        let rules = format!("{state} #{:064x} ~key-{}*", random.next(), random.below(N_KEYS));
        changes.push((name, (!random.once_in(5)).then_some(Item::User(rules))));
    }
    changes
}

/// A list of 9 MB, whose elements all differ.
pub(super) fn large_list(random: &mut Random) -> Item {
    Item::List((0..90).map(|_| format!("{:020}", random.next()).repeat(5_000)).collect())
}

/// The data of a cluster at one time.
#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    /// What the cluster has.
    pub(super) actual: Data,
    /// What it would have if no volume had been lost.
    pub(super) intended: Data,
}

impl Model {
    pub(super) fn change(&mut self, key: &(u8, String), value: Option<&Item>) {
        for data in [&mut self.actual, &mut self.intended] {
            match value {
                Some(value) => data.insert(key.clone(), value.clone()),
                None => data.remove(key),
            };
        }
    }

    pub(super) fn flush(&mut self, database: u8) {
        self.actual.retain(|key, _| key.0 != database);
        self.intended.retain(|key, _| key.0 != database);
    }
}

/// The keys of one database, as those of another.
pub(super) fn renumbered(data: &Data, from: u8, to: u8) -> Data {
    let selected = data.iter().filter(|((database, _), _)| *database == from);
    selected.map(|((_, key), value)| ((to, key.clone()), value.clone())).collect()
}

/// Either the stored users of `data`, or its keys.
pub(super) fn part(data: &Data, is_users: bool) -> Data {
    let selected = data.iter().filter(|((database, _), _)| (*database == USERS) == is_users);
    selected.map(|(key, item)| (key.clone(), item.clone())).collect()
}
