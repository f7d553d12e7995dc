//! Generates what happens to a cluster, and keeps track of the data that a restore should give.

use std::collections::BTreeMap;

use e2e::random::Random;

/// Values by database and key.
pub(super) type Data = BTreeMap<(u8, String), String>;

/// The databases that clients write to and flush.
pub(super) const DATABASES: [u8; 2] = [0, 2];
/// The database that has a size limit.
pub(super) const LIMITED_DATABASE: u8 = 1;
const N_KEYS: u32 = 40;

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

/// Every history has each kind of step, and any three consecutive seeds have each reaction.
pub(super) fn generate(seed: u64, random: &mut Random) -> Vec<Step> {
    let reaction =
        [Reaction::RemoveShard, Reaction::RestoreShard, Reaction::Nothing][seed as usize % 3];
    let flush = Step::Flush(*random.one_of(&DATABASES));
    let mut rest = vec![Step::Backup, flush, Step::Rescale, Step::Outage, Step::Loss(reaction)];
    let mut steps = vec![Step::Write, Step::Backup, Step::Write];
    while !rest.is_empty() {
        steps.push(rest.swap_remove(random.below(rest.len() as u32) as usize));
    }
    steps.push(Step::Fill);
    steps
}

/// Random changes, each of which sets a key to a new value or deletes it.
pub(super) fn changes(random: &mut Random) -> Vec<((u8, String), Option<String>)> {
    let mut one = || {
        let key = (*random.one_of(&DATABASES), format!("key-{}", random.below(N_KEYS)));
        (key, (!random.once_in(5)).then(|| random.next().to_string()))
    };
    (0..N_KEYS).map(|_| one()).collect()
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
    pub(super) fn change(&mut self, key: &(u8, String), value: Option<&String>) {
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
