//! Pure. Decides from the state of a cluster whether a whole backup may be restored into it.
//!
//! A restore claims an empty cluster with a marker before it writes, and sets the marker to
//! finished after it has checked the result. So it can be repeated at any time.

use bulk::{Marker, MarkerState, Operation};

use crate::layout::BackupId;

/// The state of the target cluster.
pub(super) struct Target {
    /// Must be read before the marker. Otherwise the first keys of a concurrent restore could be
    /// seen without its marker.
    pub(super) is_empty: bool,
    pub(super) marker: Option<Marker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Claim the cluster if that has not happened yet, and write all keys.
    Write,
    /// Write nothing: clients may have changed and deleted keys since the restore finished.
    AlreadyFinished,
}

pub(super) fn marker(id: BackupId, state: MarkerState) -> Marker {
    Marker { operation: Operation::Restore, source: id.to_string(), state }
}

impl Target {
    /// The backup that this cluster is or was restored from. A repetition with `latest` means that
    /// backup, even if there is a newer one by now.
    pub(super) fn pinned(&self) -> Option<BackupId> {
        let marker =
            self.marker.as_ref().filter(|marker| marker.operation == Operation::Restore)?;
        let is_obsolete = marker.state == MarkerState::Finished && self.is_empty;
        marker.source.parse().ok().filter(|_| !is_obsolete)
    }

    /// Returns what a restore of `id` does next, or why it is refused.
    pub(super) fn step(&self, id: BackupId) -> Result<Step, String> {
        match &self.marker {
            Some(own) if *own == marker(id, MarkerState::Finished) => Ok(Step::AlreadyFinished),
            Some(own) if *own == marker(id, MarkerState::Running) => Ok(Step::Write),
            Some(Marker { operation, source, state }) if *state != MarkerState::Finished => {
                let (source, or_discard) = (source.escape_debug(), "or discard it with FLUSHALL");
                Err(match operation {
                    Operation::Restore => format!(
                        "the cluster holds an unfinished restore of another backup; complete it \
                         with --id {source}, {or_discard}"
                    ),
                    Operation::Import => format!(
                        "the cluster holds an unfinished import from {source}; complete it with \
                         `ringkv import`, {or_discard}"
                    ),
                })
            }
            _ if self.is_empty => Ok(Step::Write),
            _ => {
                Err("the cluster is not empty; restore into a new cluster, add missing keys with \
                      --only PATTERN, or also replace existing keys with --overwrite"
                    .to_owned())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use MarkerState::{Finished, Running};

    use super::*;

    #[test]
    fn only_an_empty_cluster_or_the_own_unfinished_restore_is_written_to() {
        let (own, other) = (BackupId::new(1, 1).unwrap(), BackupId::new(2, 2).unwrap());
        let import = |state| Marker { operation: Operation::Import, ..marker(own, state) };
        let (write, finished) = (Ok(Step::Write), Ok(Step::AlreadyFinished));
        let other_id = format!("--id {other}");
        for (marker, if_empty, otherwise) in [
            (None, write, Err("not empty")),
            (Some(marker(own, Running)), write, write),
            (Some(marker(own, Finished)), finished, finished),
            (Some(marker(other, Running)), Err(&*other_id), Err(&*other_id)),
            (Some(marker(other, Finished)), write, Err("not empty")),
            (Some(import(Running)), Err("import"), Err("import")),
            (Some(import(Finished)), write, Err("not empty")),
        ] {
            for (is_empty, expected) in [(true, if_empty), (false, otherwise)] {
                match (Target { is_empty, marker: marker.clone() }.step(own), expected) {
                    (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
                    (step, expected) => assert_eq!(step.ok(), expected.ok(), "{marker:?}"),
                }
            }
        }
    }

    #[test]
    fn a_marker_pins_its_backup_unless_the_restored_keys_are_gone() {
        let id = BackupId::new(1, 1).unwrap();
        let pinned =
            |is_empty, state| Target { is_empty, marker: Some(marker(id, state)) }.pinned();
        assert_eq!([pinned(true, Running), pinned(false, Running)], [Some(id); 2]);
        assert_eq!([pinned(true, Finished), pinned(false, Finished)], [None, Some(id)]);
    }
}
