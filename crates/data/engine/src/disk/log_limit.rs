//! Pure. How much flushed log a store may retain.

/// The log that is retained for an archiver may take the volume's size divided by this.
const ARCHIVED_LOG_DIVISOR: u64 = 10;
/// The same while a lagging replica needs it, because a snapshot would cost much more.
const HELD_LOG_DIVISOR: u64 = 3;
/// The usual number of replicas on a volume, which share that space.
pub(super) const REPLICAS_PER_VOLUME: u64 = 3;

/// The most demanding reader of a retained log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reader {
    ArchiverOfUnreplicatedStore,
    ArchiverOfReplica,
    LaggingReplica,
    SnapshotReceiver,
}

/// A store's view of its volume.
#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    pub(super) total_bytes: u64,
    /// Includes the store's own retained log. Those of other stores count as used.
    pub(super) free_bytes: u64,
    pub(super) reserve_bytes: u64,
    pub(super) headroom_bytes: u64,
}

impl Space {
    pub(super) fn max_retained_bytes(self, reader: Reader) -> u64 {
        let needed_bytes = self.reserve_bytes + self.headroom_bytes;
        let Some(unneeded_bytes) = self.free_bytes.checked_sub(needed_bytes) else { return 0 };
        // The margin is for other stores on the volume, which see this log as used.
        let spare_bytes = unneeded_bytes.saturating_sub(needed_bytes);
        let archived_bytes = spare_bytes.min(self.total_bytes / ARCHIVED_LOG_DIVISOR);
        // Stores that hold log take turns to compact, so a smaller margin suffices.
        let held_bytes = spare_bytes.max(unneeded_bytes / 2);
        match reader {
            // A store that evicts has nothing to spare, and would lose its log at every flush.
            Reader::ArchiverOfUnreplicatedStore => archived_bytes.max(self.headroom_bytes / 2),
            Reader::ArchiverOfReplica => archived_bytes / REPLICAS_PER_VOLUME,
            Reader::LaggingReplica => {
                held_bytes.min(self.total_bytes / HELD_LOG_DIVISOR / REPLICAS_PER_VOLUME)
            }
            Reader::SnapshotReceiver => held_bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limits for each reader on a volume of 9,000 bytes, of which a store needs 600.
    fn limits(free_bytes: u64) -> [u64; 4] {
        let space =
            Space { total_bytes: 9_000, free_bytes, reserve_bytes: 100, headroom_bytes: 500 };
        let readers = [
            Reader::ArchiverOfUnreplicatedStore,
            Reader::ArchiverOfReplica,
            Reader::LaggingReplica,
            Reader::SnapshotReceiver,
        ];
        readers.map(|reader| space.max_retained_bytes(reader))
    }

    #[test]
    fn only_the_log_for_a_snapshot_may_take_most_of_an_empty_volume() {
        assert_eq!(limits(9_000), [900, 300, 1_000, 7_800]);
    }

    #[test]
    fn a_tight_volume_keeps_log_for_replicas_until_writes_need_the_space() {
        assert_eq!(limits(1_200), [250, 0, 300, 300]);
        assert_eq!(limits(600), [250, 0, 0, 0]);
        assert_eq!(limits(599), [0; 4]);
    }
}
