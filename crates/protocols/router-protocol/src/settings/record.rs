//! Pure. The record of all changed settings, which every shard stores and every router spreads.

use std::collections::BTreeMap;

use ring::DatabaseSet;
use serde::{Deserialize, Serialize};

use super::{CLOSED, Closed, Closure, Setting, Target};

/// The latest change of each setting, for the whole cluster and for each database.
///
/// [`Self::merge`] keeps the later of two changes, so copies agree in whichever order they meet.
/// In JSON, it is an array of changes. Those of unknown settings are dropped, to bound its size.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Row>", into = "Vec<Row>")]
pub struct Record(BTreeMap<(&'static str, Option<u8>), Change>);

/// The value breaks a tie between two routers' changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Change {
    /// Orders the changes. It is at least the Unix time of the change, in milliseconds.
    pub(super) version: u64,
    pub(super) value: i64,
}

#[derive(Serialize, Deserialize)]
struct Row {
    name: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    database: Option<u8>,
    version: u64,
    value: i64,
}

impl Record {
    /// The value in a database: that of the later of the changes for the whole cluster and for this
    /// database. Returns `None` if there has been neither.
    pub fn get(&self, setting: &Setting, database: u8) -> Option<i64> {
        let changes = [None, Some(database)].into_iter().filter_map(|it| self.latest(setting, it));
        changes.max().map(|change| change.value)
    }

    /// The databases that a restore or an import has closed.
    pub fn closed(&self) -> Closed {
        let closure = |database| Some((database, Closure::of_value(self.get(&CLOSED, database)?)?));
        DatabaseSet::ALL.iter().filter_map(closure).collect()
    }

    /// Records a change at the Unix time `now_ms`. The time orders it after one that this copy has
    /// not seen yet.
    pub fn set(&mut self, Target { setting, databases }: Target, value: i64, now_ms: u64) {
        let known = self.0.iter().filter(|((name, _), _)| *name == setting.name);
        let version = known.map(|(_, it)| it.version.saturating_add(1)).fold(now_ms, u64::max);
        let change = Change { version, value };
        match databases {
            None => self.insert(setting.name, None, change),
            Some(set) => set.iter().for_each(|it| self.insert(setting.name, Some(it), change)),
        }
    }

    /// Adds the changes of another copy.
    pub fn merge(&mut self, other: &Self) {
        other.0.iter().for_each(|((name, database), it)| self.insert(name, *database, *it));
    }

    /// Whether no setting has been changed.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn latest(&self, setting: &Setting, database: Option<u8>) -> Option<Change> {
        self.0.get(&(setting.name, database)).copied()
    }

    pub(super) fn insert(&mut self, name: &'static str, database: Option<u8>, change: Change) {
        let known = self.0.entry((name, database)).or_insert(change);
        *known = change.max(*known);
    }
}

impl FromIterator<Self> for Record {
    fn from_iter<I: IntoIterator<Item = Self>>(copies: I) -> Self {
        let mut merged = Self::default();
        copies.into_iter().for_each(|copy| merged.merge(&copy));
        merged
    }
}

impl From<Vec<Row>> for Record {
    fn from(rows: Vec<Row>) -> Self {
        let mut record = Self::default();
        for Row { name, database, version, value } in rows {
            if let Some(setting) = Setting::named_by(name.as_bytes())
                && database.is_none_or(|it| setting.is_per_database && it < DatabaseSet::CAPACITY)
            {
                record.insert(setting.name, database, Change { version, value });
            }
        }
        record
    }
}

impl From<Record> for Vec<Row> {
    fn from(record: Record) -> Self {
        let rows = record.0.into_iter().map(|((name, database), Change { version, value })| Row {
            name: name.to_owned(),
            database,
            version,
            value,
        });
        rows.collect()
    }
}
