//! Pure. Decides which settings of a cluster change, so that it behaves like a source (ADR 72).

use std::collections::BTreeMap;
use std::fmt;

use ring::DatabaseSet;
use router_protocol::settings::{DOCUMENTS, SETTINGS, STANDALONE, Setting, Target, Values};

use super::{LoadError, Options};
use crate::{Error, Progress};

/// How the cluster behaves.
#[derive(Clone, Debug)]
pub struct Destination {
    /// Its settings.
    pub values: Values,
    /// The databases that answer CLUSTER.
    pub answering: DatabaseSet,
    /// The databases on whose settings no other application depends. If the cluster has no other
    /// keys, these are all.
    pub changeable: DatabaseSet,
}

/// The value that a source has had for one of the cluster's databases.
#[derive(Clone, Copy, Debug)]
pub struct Wanted {
    /// The setting.
    pub setting: &'static Setting,
    /// The cluster's database.
    pub database: u8,
    /// The value, as [`Destination::value`] has it.
    pub value: i64,
    /// Whether the load may change the database's value.
    pub may_change: bool,
    /// Whether applications may not find the loaded keys under another value.
    pub is_required: bool,
}

/// A CONFIG SET. It is displayed as that command.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Change {
    /// The setting and its databases.
    pub target: Target,
    /// The new value.
    pub value: i64,
    pub(super) is_required: bool,
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CONFIG SET {} '{}'", self.target, (self.target.setting.format)(self.value))
    }
}

/// A difference in behavior that a load cannot remove.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Conflict {
    /// The cluster may evict keys that the source keeps.
    #[error(
        "database {databases} evicts keys that the source would keep; start the cluster with \
         --eviction {option}, or choose another database with --db"
    )]
    Evicts {
        /// The cluster's databases.
        databases: DatabaseSet,
        /// The value of `--eviction` that gives them the source's policy.
        option: String,
    },
    /// The routers' option decides whether these databases answer CLUSTER.
    #[error(
        "CLUSTER gets another answer in database {0} than at the source, so a program such as \
         JuiceFS would not find its keys; start the cluster with --discovery auto"
    )]
    Discovery(DatabaseSet),
    /// Other applications may depend on the present value in these databases.
    #[error(
        "database {0} may be in use, and differs from the source in {name}, by which a program \
         such as Dapr or JuiceFS finds its keys; choose an empty database with --db, or run {1} if \
         its applications allow that",
        name = .1.target.setting.name
    )]
    InUse(DatabaseSet, Change),
    /// The cluster does not accept a setting.
    #[error(
        "the cluster refuses {0}, on which the keys may depend; finalize its upgrade, or {remedy}",
        remedy = if *.0.target.setting == STANDALONE {
            "start it with --discovery off, which locks out cluster clients"
        } else {
            "change the setting for all databases"
        }
    )]
    Refused(Change),
}

/// What a load does about the differences.
#[derive(Debug, Default)]
pub struct Plan {
    /// Those that it removes.
    pub changes: Vec<Change>,
    /// Those that rule it out.
    pub conflicts: Vec<Conflict>,
    /// The others.
    pub warnings: Vec<String>,
}

impl Destination {
    /// A cluster that has just been created without options.
    pub fn new_cluster() -> Self {
        let mut values = Values::default();
        values.insert(&DOCUMENTS, 1);
        values.insert(&STANDALONE, DatabaseSet::NONZERO.bits().into());
        let changeable = DatabaseSet::ALL;
        Self { values, answering: changeable - DatabaseSet::NONZERO, changeable }
    }

    /// Whether the cluster has no keys but those of the load.
    pub fn is_vacant(&self) -> bool {
        self.changeable == DatabaseSet::ALL
    }

    /// A database's value. That of `standalone-databases` is 1 if it refuses CLUSTER, and else 0.
    pub fn value(&self, setting: &'static Setting, database: u8) -> i64 {
        if *setting == STANDALONE {
            return (!self.answering.contains(database)).into();
        }
        self.values.get(setting, database).unwrap_or(setting.off)
    }

    /// The databases that the setting lists as standalone. The routers' option can override it.
    pub fn standalone(&self) -> DatabaseSet {
        DatabaseSet::from_bits(self.values.get(&STANDALONE, 0).unwrap_or(0) as u16)
    }

    /// Compares the cluster with a source.
    pub fn plan(&self, wanted: &[Wanted]) -> Plan {
        let mut plan = Plan::default();
        for setting in SETTINGS {
            // One command changes the whole list of standalone databases.
            let is_list = *setting == STANDALONE;
            let mut groups = BTreeMap::<(bool, i64), Vec<&Wanted>>::new();
            for it in wanted.iter().filter(|it| it.setting == setting) {
                groups
                    .entry((it.may_change, if is_list { 0 } else { it.value }))
                    .or_default()
                    .push(it);
            }
            for ((may_change, value), mut group) in groups.into_iter().rev() {
                let is_all = group.len() == usize::from(DatabaseSet::CAPACITY);
                group.retain(|it| it.value != self.value(setting, it.database));
                let differing: DatabaseSet = group.iter().map(|it| it.database).collect();
                let required = group.iter().filter(|it| it.is_required).map(|it| it.database);
                let required: DatabaseSet = required.collect();
                let databases = (setting.is_per_database && !is_all).then_some(differing);
                let change = Change {
                    target: Target { setting, databases },
                    value: if is_list { self.toggled(differing, &plan) } else { value },
                    is_required: !required.is_empty(),
                };
                let is_overridden =
                    is_list && self.answering != DatabaseSet::ALL - self.standalone();
                match (is_overridden, may_change, change.is_required) {
                    _ if differing.is_empty() => {}
                    (true, _, true) => plan.conflicts.push(Conflict::Discovery(differing)),
                    (true, _, false) => {
                        plan.warnings.push(Conflict::Discovery(differing).to_string());
                    }
                    (false, true, _) => plan.changes.push(change),
                    (false, false, true) => plan.conflicts.push(Conflict::InUse(required, change)),
                    (false, false, false) => plan.warnings.push(suggest(change)),
                }
            }
        }
        plan
    }

    /// The list of standalone databases if these get the other answer, after the planned changes.
    fn toggled(&self, databases: DatabaseSet, plan: &Plan) -> i64 {
        let planned = plan.changes.last().filter(|it| *it.target.setting == STANDALONE);
        planned.map_or(self.standalone().bits().into(), |it| it.value) ^ i64::from(databases.bits())
    }
}

impl Plan {
    /// Returns the changes to make, and warns of the differences that remain.
    ///
    /// # Errors
    /// There is a conflict, and the options do not keep the cluster's settings.
    pub fn approve(self, options: &Options, progress: &Progress) -> Result<Vec<Change>, Error> {
        let Self { mut changes, conflicts, mut warnings } = self;
        if options.keep_settings {
            warnings.extend(conflicts.iter().map(Conflict::to_string));
            warnings.extend(changes.drain(..).map(suggest));
        } else if let Some(conflict) = conflicts.into_iter().next() {
            return Err(LoadError::Settings(conflict).into());
        }
        warnings.into_iter().for_each(|warning| progress.warn(warning));
        Ok(changes)
    }
}

fn suggest(change: Change) -> String {
    format!("{} stays as it is; for the behavior of the source, run {change}", change.target)
}
