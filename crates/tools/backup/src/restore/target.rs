//! Pure. Decides from the state of a cluster whether a whole backup may be restored into it.
//!
//! A restore claims an empty cluster with a marker before it writes, and sets the marker to
//! finished after it has checked the result. So it can be repeated at any time.

use std::fmt;

use bulk::{Closures, DatabaseMap, Marker, MarkerState, Operation};
use router_protocol::settings::{Closure, Purpose};

use crate::layout::BackupId;

/// What a restore copies.
#[derive(Clone, Copy)]
pub(super) struct Source<'a> {
    pub(super) id: BackupId,
    pub(super) databases: &'a DatabaseMap,
}

impl Source<'_> {
    pub(super) fn closure(self) -> Closure {
        Closure::new(Purpose::Restore, &self.to_string())
    }

    pub(super) fn marker(self, state: MarkerState) -> Marker {
        Marker { operation: Operation::Restore, source: self.to_string(), state }
    }
}

/// The arguments that follow `--id`.
impl fmt::Display for Source<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(format!("{} {}", self.id, self.databases).trim_end())
    }
}

/// Where a cluster has keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    Nowhere,
    InOtherDatabases,
    InTargetDatabases,
}

/// The state of the target cluster.
pub(super) struct Target {
    pub(super) keys: Keys,
    pub(super) marker: Option<Marker>,
    pub(super) closures: Closures,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Claim the cluster if that has not happened yet, and write all keys.
    Write,
    /// Write all keys without a claim, which would stop the backups of the other databases.
    Add,
    /// Write nothing: clients may have changed and deleted keys since the restore finished.
    AlreadyFinished,
}

impl Target {
    /// The backup that this cluster is or was restored from. A repetition with `latest` means that
    /// backup, even if there is a newer one by now.
    pub(super) fn pinned(&self) -> Option<BackupId> {
        let marker =
            self.marker.as_ref().filter(|marker| marker.operation == Operation::Restore)?;
        let is_obsolete =
            marker.state == MarkerState::Finished && self.keys != Keys::InTargetDatabases;
        marker.source.split(' ').next()?.parse().ok().filter(|_| !is_obsolete)
    }

    /// Returns what a restore of `source` does next, or why it is refused.
    pub(super) fn step(&self, source: Source<'_>) -> Result<Step, String> {
        let is_own = |state| self.marker == Some(source.marker(state));
        if is_own(MarkerState::Running) {
            return Ok(Step::Write);
        }
        self.require_settled()?;
        let closed = self.closures.matching(|_| true) & source.databases.targets();
        let is_resumed = !self.closures.of(source.closure()).is_empty();
        match self.keys {
            Keys::Nowhere => Ok(Step::Write),
            Keys::InTargetDatabases if is_resumed => Ok(Step::Add),
            Keys::InTargetDatabases if !closed.is_empty() => Err(closed_by_another(closed)),
            Keys::InOtherDatabases => Ok(Step::Add),
            Keys::InTargetDatabases if is_own(MarkerState::Finished) => Ok(Step::AlreadyFinished),
            Keys::InTargetDatabases => Err(format!(
                "{} is not empty; restore into a new cluster, or into an empty database with --db, \
                 add missing keys with --only '*', or also replace existing keys with --overwrite",
                if source.databases.is_all() { "the cluster" } else { "a target database" }
            )),
        }
    }

    /// Fails if a restore or an import is unfinished.
    pub(super) fn require_settled(&self) -> Result<(), String> {
        let unfinished = self.marker.as_ref().filter(|it| it.state != MarkerState::Finished);
        let Some(Marker { operation, source, .. }) = unfinished else { return Ok(()) };
        let source = source.escape_debug();
        let what = match operation {
            Operation::Restore => format!("restore of other data; complete it with --id {source}"),
            Operation::Import => format!("import from {source}; complete it with `ringkv import`"),
        };
        let alternative = match self.keys {
            Keys::Nowhere => "discard it with FLUSHALL, as the cluster has no keys",
            _ => "give it up with FLUSHALL, which deletes all keys, or restore into a new cluster",
        };
        Err(format!("the cluster holds an unfinished {what}, or {alternative}"))
    }
}

/// The refusal to write to databases that are closed for another source.
pub(super) fn closed_by_another(databases: ring::DatabaseSet) -> String {
    format!(
        "another restore or an import has closed database {databases}, and has not finished; run \
         it again with its --id and --db, or give it up with FLUSHDB"
    )
}

#[cfg(test)]
mod tests {
    use MarkerState::{Finished, Running};

    use super::*;

    const KEYS: [Keys; 3] = [Keys::Nowhere, Keys::InOtherDatabases, Keys::InTargetDatabases];

    fn one_database() -> DatabaseMap {
        DatabaseMap::new(["0:1".parse().unwrap()]).unwrap()
    }

    #[test]
    fn only_empty_databases_or_the_own_unfinished_restore_are_written_to() {
        let own = Source { id: BackupId::new(1, 1).unwrap(), databases: &one_database() };
        let other = Source { id: BackupId::new(2, 2).unwrap(), ..own };
        let whole = Source { databases: &DatabaseMap::default(), ..own };
        assert_eq!(whole.to_string(), own.id.to_string(), "as earlier releases store it");
        let import = |state| Marker { operation: Operation::Import, ..own.marker(state) };
        let unclaimed = [Ok(Step::Write), Ok(Step::Add), Err("not empty")];
        let remedy = format!("--id {} --db 0:1", other.id);
        for (marker, steps) in [
            (None, unclaimed),
            (Some(own.marker(Running)), [Ok(Step::Write); 3]),
            (Some(own.marker(Finished)), [Step::Write, Step::Add, Step::AlreadyFinished].map(Ok)),
            (Some(other.marker(Running)), [Err(&*remedy); 3]),
            (Some(other.marker(Finished)), unclaimed),
            (Some(whole.marker(Running)), ["FLUSHALL", "new cluster", "new cluster"].map(Err)),
            (Some(import(Running)), [Err("import"); 3]),
            (Some(import(Finished)), unclaimed),
        ] {
            for (keys, expected) in KEYS.into_iter().zip(steps) {
                match (
                    Target { keys, marker: marker.clone(), closures: Closures::default() }
                        .step(own),
                    expected,
                ) {
                    (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                    (step, expected) => assert_eq!(step.ok(), expected.ok(), "{marker:?}"),
                }
            }
        }
    }

    #[test]
    fn a_closed_database_is_resumed_by_its_own_restore_whatever_has_finished_before() {
        let own = Source { id: BackupId::new(1, 1).unwrap(), databases: &one_database() };
        let other = Source { id: BackupId::new(2, 2).unwrap(), ..own };
        for marker in [None, Some(own.marker(Finished))] {
            let closures = Closures::from_iter([(1, own.closure())]);
            let target = Target { keys: Keys::InTargetDatabases, marker, closures };
            assert_eq!(target.step(own), Ok(Step::Add));
            assert!(target.step(other).unwrap_err().contains("FLUSHDB"));
        }
    }

    #[test]
    fn a_marker_pins_its_backup_unless_the_restored_keys_are_gone() {
        let source = Source { id: BackupId::new(1, 1).unwrap(), databases: &one_database() };
        let pinned = |state| {
            KEYS.map(|keys| {
                Target { keys, marker: Some(source.marker(state)), closures: Closures::default() }
                    .pinned()
            })
        };
        assert_eq!(pinned(Running), [Some(source.id); 3]);
        assert_eq!(pinned(Finished), [None, None, Some(source.id)]);
    }
}
