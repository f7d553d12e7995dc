//! Pure. Decides from the state of a cluster whether a source may be loaded into it.

use bytes::Bytes;
use ring::DatabaseSet;
use router_protocol::settings::{Closure, Purpose};

use super::{LoadError, Options};
use crate::{Closures, Marker, MarkerState, Operation};

/// How a source treats the cluster's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A backup or a restore point fills empty databases.
    Restore,
    /// A backup or a restore point joins the keys that the databases have.
    Merge,
    /// An RDB file, which never changes an existing key.
    File,
    /// A server, which replaces and deletes the keys that it has copied before.
    Server,
    /// A server whose changes are followed. Clients may read meanwhile.
    FollowedServer,
}

impl Kind {
    pub(super) const fn is_import(self) -> bool {
        !matches!(self, Self::Restore | Self::Merge)
    }
}

/// The identity of a load, by which a repeated command recognizes its marker and its databases.
#[derive(Clone, Debug)]
pub struct Origin {
    pub(super) kind: Kind,
    /// The source and the options that select from it. Markers store this text.
    pub name: String,
    /// The databases to which an interrupted run may have written.
    pub(super) written: DatabaseSet,
}

impl Origin {
    /// Identifies a load of `source`. An interrupted one may have `written` to these databases.
    pub fn new(kind: Kind, source: &str, options: &Options, written: DatabaseSet) -> Self {
        let only = if kind.is_import() { options.only.to_string() } else { String::new() };
        let words = [source.to_owned(), options.databases.to_string(), only];
        let name = Vec::from_iter(words.into_iter().filter(|it| !it.is_empty())).join(" ");
        Self { kind, name, written }
    }

    /// The marker of this load.
    pub fn marker(&self, state: MarkerState) -> Marker {
        let operation = if self.kind.is_import() { Operation::Import } else { Operation::Restore };
        Marker { operation, source: self.name.clone(), state }
    }

    /// The state of a marker, if it is that of this load.
    pub fn state(&self, marker: &Marker) -> Option<MarkerState> {
        (*marker == self.marker(marker.state)).then_some(marker.state)
    }

    pub(super) fn closure(&self) -> Closure {
        let purpose = match self.kind {
            Kind::Restore | Kind::Merge => Purpose::Restore,
            Kind::File | Kind::Server => Purpose::Import,
            Kind::FollowedServer => Purpose::Follow,
        };
        Closure::new(purpose, &self.name)
    }
}

/// Where a cluster has keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Keys {
    Nowhere,
    /// Only where they are not in the way of the load.
    Unselected,
    InTargetDatabases,
    /// This key is one that `--only` selects.
    Matching {
        database: u32,
        key: Bytes,
    },
}

/// The state of the cluster that is to be loaded.
#[derive(Debug)]
pub struct Target {
    pub(super) keys: Keys,
    pub(super) marker: Option<Marker>,
    pub(super) closures: Closures,
    /// Whether there are keys in a database that the last import has written to.
    pub(super) has_imported_keys: bool,
}

/// What is left to do for a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    /// Everything.
    Start,
    /// An earlier run was interrupted, and may have written keys.
    Resume,
    /// Nothing may be written, because clients may have changed and deleted keys since.
    AlreadyFinished,
}

impl Target {
    /// The ID of the backup that this cluster is or was restored from. A repetition with `latest`
    /// means that backup, even if there is a newer one by now.
    pub fn pinned(&self) -> Option<&str> {
        let marker = self.marker.as_ref().filter(|it| it.operation == Operation::Restore)?;
        let is_obsolete =
            marker.state == MarkerState::Finished && self.keys != Keys::InTargetDatabases;
        marker.source.split(' ').next().filter(|_| !is_obsolete)
    }

    /// Checks that no restore or import is unfinished.
    pub fn require_settled(&self) -> Result<(), LoadError> {
        match self.marker.clone().filter(|it| it.state != MarkerState::Finished) {
            Some(marker) => {
                Err(LoadError::Unfinished { marker, is_empty: self.keys == Keys::Nowhere })
            }
            None => Ok(()),
        }
    }

    pub(super) fn admit(&self, origin: &Origin, options: &Options) -> Result<Admission, LoadError> {
        let is_server = matches!(origin.kind, Kind::Server | Kind::FollowedServer);
        let own_state = self.marker.as_ref().and_then(|it| origin.state(it));
        let is_after_import =
            self.marker.as_ref().is_some_and(|it| it.operation == Operation::Import);
        match own_state {
            _ if origin.kind == Kind::Merge => return Ok(Admission::Start),
            // A supervisor may restart an importer after clients have drained its queues.
            Some(MarkerState::Finished) if is_server && !options.overwrite => {
                return Ok(Admission::AlreadyFinished);
            }
            Some(MarkerState::Finished) => {}
            Some(_) if !is_server || self.has_imported_keys => return Ok(Admission::Resume),
            // An import that has left no keys can be replaced by another.
            _ if is_after_import && origin.kind.is_import() && !self.has_imported_keys => {}
            _ => self.require_settled()?,
        }
        let foreign = self.closures.matching(|_| true) & options.databases.targets();
        match &self.keys {
            Keys::Nowhere | Keys::Unselected => Ok(Admission::Start),
            _ if !self.closures.of(origin.closure()).is_empty() => Ok(Admission::Resume),
            _ if !foreign.is_empty() => Err(LoadError::ClosedByAnother(foreign)),
            _ if own_state == Some(MarkerState::Finished) => Ok(Admission::AlreadyFinished),
            Keys::Matching { database, key } => {
                Err(LoadError::PatternInUse { database: *database, key: key.clone() })
            }
            Keys::InTargetDatabases => Err(LoadError::not_empty(origin.kind, options)),
        }
    }

    /// Whether all keys of the cluster, if it has any, are from this load.
    pub(super) fn is_vacant_for(&self, origin: &Origin, options: &Options) -> bool {
        let state = self.marker.as_ref().and_then(|it| origin.state(it));
        // Only in an empty cluster does a restore set the marker, which stops its backups.
        let was_vacant = match origin.kind {
            Kind::Restore => true,
            kind => kind.is_import() && !options.is_partial(),
        };
        self.keys == Keys::Nowhere
            || was_vacant && state.is_some_and(|it| it != MarkerState::Finished)
    }
}

#[cfg(test)]
mod tests {
    use Kind::{File, Merge, Restore, Server};
    use MarkerState::{FinishRequested, Finished, Running};

    use super::*;
    use crate::DatabaseMap;

    fn options(overwrite: bool) -> Options {
        let databases = DatabaseMap::new(["0:1".parse().unwrap()]).unwrap();
        Options { databases, overwrite, ..Options::default() }
    }

    fn origin(kind: Kind, source: &str) -> Origin {
        Origin::new(kind, source, &options(false), DatabaseSet::EMPTY)
    }

    /// A cluster without keys, with others only, and with keys in the target database.
    fn targets(marker: Option<&Marker>, has_imported_keys: bool) -> [Target; 3] {
        [Keys::Nowhere, Keys::Unselected, Keys::InTargetDatabases].map(|keys| {
            let has_imported_keys = has_imported_keys && keys != Keys::Nowhere;
            Target {
                keys,
                marker: marker.cloned(),
                closures: Closures::default(),
                has_imported_keys,
            }
        })
    }

    fn admit(target: &Target, kind: Kind, overwrite: bool) -> String {
        let found = target.admit(&origin(kind, "own"), &options(overwrite));
        let text = found.map_or_else(|error| format!("{error:?}"), |it| format!("{it:?}"));
        text.split(['(', ' ']).next().unwrap().to_owned()
    }

    #[test]
    fn only_empty_databases_or_those_of_the_same_load_are_written_to() {
        let (unclaimed, refused) = ("Start Start NotEmpty", "Unfinished Unfinished Unfinished");
        let (resumed, repeated) = ("Resume Resume Resume", "Start Start AlreadyFinished");
        // The last load, whether it has left keys, the new load, and whether that overwrites.
        for (last, has_keys, kind, overwrite, expected) in [
            (None, false, Restore, false, unclaimed),
            (None, false, Server, true, unclaimed),
            (Some((Restore, "own", Running)), false, Restore, false, resumed),
            (Some((Restore, "own", Running)), false, Server, false, refused),
            (Some((Restore, "own", Finished)), false, Restore, false, repeated),
            (Some((Restore, "own", Finished)), false, Server, false, unclaimed),
            (Some((Restore, "other", Running)), false, Restore, false, refused),
            (Some((Restore, "other", Running)), false, Merge, true, "Start Start Start"),
            (Some((Restore, "other", Finished)), false, Restore, false, unclaimed),
            (Some((File, "own", Running)), false, Restore, false, refused),
            (Some((File, "own", Running)), false, File, false, resumed),
            (Some((File, "own", Finished)), true, Restore, false, unclaimed),
            (Some((File, "own", Finished)), true, File, false, repeated),
            (Some((Server, "own", Running)), true, Server, false, "Start Resume Resume"),
            (Some((Server, "own", FinishRequested)), true, Server, false, "Start Resume Resume"),
            (Some((Server, "own", Running)), false, Server, true, unclaimed),
            (Some((Server, "own", Finished)), true, Server, true, repeated),
            (
                Some((Server, "own", Finished)),
                true,
                Server,
                false,
                &["AlreadyFinished"; 3].join(" "),
            ),
            (Some((Server, "other", Running)), false, Server, false, unclaimed),
            (Some((Server, "other", Running)), true, Server, false, "Start Unfinished Unfinished"),
            (Some((Server, "other", Finished)), true, Server, false, unclaimed),
        ] {
            let marker = last.map(|(kind, source, state)| origin(kind, source).marker(state));
            let found = targets(marker.as_ref(), has_keys).map(|it| admit(&it, kind, overwrite));
            assert_eq!(found.join(" "), expected, "{last:?}, {has_keys}, {kind:?}, {overwrite}");
        }
    }

    #[test]
    fn a_closed_database_is_resumed_by_its_own_load_whatever_has_finished_before() {
        for marker in [None, Some(origin(Restore, "own").marker(Finished))] {
            for (closer, expected) in [("own", "Resume"), ("other", "ClosedByAnother")] {
                let [.., target] = targets(marker.as_ref(), false);
                let closures = Closures::from_iter([(1, origin(Restore, closer).closure())]);
                assert_eq!(admit(&Target { closures, ..target }, Restore, false), expected);
            }
        }
    }

    #[test]
    fn a_marker_pins_its_backup_unless_the_restored_keys_are_gone() {
        let is_pinned = |state| {
            let marker = origin(Restore, "id").marker(state);
            targets(Some(&marker), false).map(|target| target.pinned() == Some("id"))
        };
        assert_eq!([Running, Finished].map(is_pinned), [[true; 3], [false, false, true]]);
    }

    #[test]
    fn loads_are_named_as_in_the_markers_of_earlier_releases() {
        let options = Options { only: crate::KeyPatterns::new(["a*"]), ..options(false) };
        let name = |kind, options| Origin::new(kind, "s", options, DatabaseSet::EMPTY).name;
        assert_eq!(name(File, &options), "s --db 0:1 --only 'a*'");
        assert_eq!(name(Merge, &options), "s --db 0:1");
        assert_eq!(name(Restore, &Options::default()), "s");
    }
}
