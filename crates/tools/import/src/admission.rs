//! Pure. Decides whether a source may be imported into a cluster.

use bulk::{Marker, MarkerState, Operation};

use crate::error::Error;

/// What an import reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Its import never changes an existing key.
    File,
    Server {
        overwrite: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Admission {
    Start,
    Resume,
    AlreadyFinished,
}

/// The state of the cluster.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) marker: Option<Marker>,
    /// Whether the cluster has none of the keys that this import selects.
    pub(crate) is_empty: bool,
    /// Whether there are keys in a database that the last import has written to.
    pub(crate) has_imported_keys: bool,
}

impl Target {
    pub(crate) fn admit(&self, source: &str, kind: Kind) -> Result<Admission, Error> {
        let start = self.is_empty.then_some(Admission::Start).ok_or(Error::NotEmpty);
        let Some(marker) = &self.marker else { return start };
        let is_own = marker.source == source;
        match (marker.operation, marker.state) {
            (Operation::Import, MarkerState::Finished) if is_own => match kind {
                // A supervisor may restart an importer after clients have drained its queues.
                Kind::Server { overwrite: false } => Ok(Admission::AlreadyFinished),
                _ => Ok(start.unwrap_or(Admission::AlreadyFinished)),
            },
            (_, MarkerState::Finished) => start,
            (Operation::Restore, _) => {
                Err(Error::Unfinished(format!("restore of backup {}", marker.source)))
            }
            _ if is_own && (self.has_imported_keys || kind == Kind::File) => Ok(Admission::Resume),
            _ if self.has_imported_keys => {
                Err(Error::Unfinished(format!("import of {}", marker.source)))
            }
            _ => start,
        }
    }
}

#[cfg(test)]
mod tests {
    use MarkerState::{FinishRequested, Finished, Running};
    use Operation::{Import, Restore};

    use super::*;

    const SERVER: Kind = Kind::Server { overwrite: false };
    const OVERWRITE: Kind = Kind::Server { overwrite: true };
    const EMPTY: Target = Target { marker: None, is_empty: true, has_imported_keys: false };
    const IN_USE: Target = Target { marker: None, is_empty: false, has_imported_keys: false };
    const IMPORTED: Target = Target { marker: None, is_empty: false, has_imported_keys: true };
    const ELSEWHERE: Target = Target { marker: None, is_empty: true, has_imported_keys: true };

    #[test]
    fn only_empty_databases_or_those_of_an_unfinished_import_are_admitted() {
        for (marker, target, kind, expected) in [
            (None, EMPTY, SERVER, "Ok(Start"),
            (None, IN_USE, OVERWRITE, "Err(NotEmpty"),
            (Some((Import, "own", Running)), IMPORTED, SERVER, "Ok(Resume"),
            (Some((Import, "own", FinishRequested)), IMPORTED, SERVER, "Ok(Resume"),
            (Some((Import, "own", Running)), IN_USE, OVERWRITE, "Err(NotEmpty"),
            (Some((Import, "own", Running)), IN_USE, Kind::File, "Ok(Resume"),
            (Some((Import, "own", Finished)), EMPTY, SERVER, "Ok(AlreadyFinished"),
            (Some((Import, "own", Finished)), EMPTY, OVERWRITE, "Ok(Start"),
            (Some((Import, "own", Finished)), EMPTY, Kind::File, "Ok(Start"),
            (Some((Import, "own", Finished)), IMPORTED, OVERWRITE, "Ok(AlreadyFinished"),
            (Some((Import, "other", Running)), EMPTY, SERVER, "Ok(Start"),
            (Some((Import, "other", Running)), ELSEWHERE, SERVER, "Err(Unfinished"),
            (Some((Import, "other", Finished)), ELSEWHERE, SERVER, "Ok(Start"),
            (Some((Import, "other", Finished)), IMPORTED, SERVER, "Err(NotEmpty"),
            (Some((Restore, "own", Running)), EMPTY, SERVER, "Err(Unfinished"),
            (Some((Restore, "own", Finished)), IN_USE, SERVER, "Err(NotEmpty"),
        ] {
            let marker = marker.map(|(operation, source, state)| Marker {
                operation,
                source: source.into(),
                state,
            });
            let target = Target { marker, ..target };
            let found = format!("{:?}", target.admit("own", kind));
            assert!(found.starts_with(expected), "{target:?}, {kind:?}: {found}");
        }
    }
}
