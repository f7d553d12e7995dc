//! Pure. Derives the size at which a shard evicts from the volumes of all of its replicas.

use std::collections::VecDeque;

use capacity::Volumes;

/// A derived limit is a multiple of this, and at least this.
const UNIT_BYTES: u64 = 1 << 20;
/// The part of a shard's room that its keys may use by default. The rest is for the records that
/// have been evicted or overwritten: the less they get, the more compaction copies the others.
const DEFAULT_SHARE: f64 = 0.5;
/// The part that they may use under an explicit limit.
const MAX_SHARE: f64 = 0.7;
/// Compressed blocks raise a derived limit by at most this factor. Even if new data does not
/// shrink at all, it then fits until the limit has followed.
const MAX_COMPRESSION: f64 = 1.75;
/// The factor changes in steps of this size, so that the limit rarely does.
const COMPRESSION_STEP: f64 = 1.0 / 16.0;
/// A volume that has no room for the cache divided by this is beyond the help of eviction.
const FLOOR_DIVISOR: u64 = 16;
/// The number of measurements for which a loss of room must last.
const SMOOTHED_MEASUREMENTS: usize = 10;

/// Smooths a shard's room, so that the garbage and the compactions of other replicas evict nothing.
#[derive(Debug)]
pub(crate) struct RecentRooms {
    log_bytes: u64,
    /// The number of stores on the shard's volumes, and its room.
    measurements: VecDeque<(usize, u64)>,
}

impl RecentRooms {
    /// `log_bytes` is the size of the log that each replica retains, which no eviction frees.
    pub(crate) const fn new(log_bytes: u64) -> Self {
        Self { log_bytes, measurements: VecDeque::new() }
    }

    /// Returns the largest recent room, in bytes. A new replica takes its share at once.
    pub(crate) fn observe(&mut self, shard: &str, volumes: &Volumes) -> Option<u64> {
        let n_stores = volumes.values().map(|volume| volume.stores.len()).sum();
        self.measurements.push_front((n_stores, room_bytes(shard, volumes)?));
        self.measurements.truncate(SMOOTHED_MEASUREMENTS);
        self.measurements.retain(|(n_earlier, _)| *n_earlier == n_stores);
        self.measurements.iter().map(|(_, room)| room.saturating_sub(self.log_bytes)).max()
    }
}

/// The bytes that a shard's store can reach on the fullest of its volumes, once those are known.
fn room_bytes(shard: &str, volumes: &Volumes) -> Option<u64> {
    let own = volumes.values().filter(|volume| volume.stores.contains_key(shard));
    let rooms: Vec<u64> = own.map(|volume| volume.fair_share_bytes(shard)).collect();
    let floor = rooms.iter().max()? / FLOOR_DIVISOR;
    rooms.into_iter().filter(|room| *room >= floor).min()
}

/// The limit, for data that shrinks on disk by the factor `compression`. An explicit one is lowered
/// only if it would fill a volume, and evicting can prevent that.
pub(crate) fn limit_bytes(explicit: Option<u64>, room_bytes: u64, compression: f64) -> u64 {
    let part = |share: f64| ((share * room_bytes as f64) as u64 / UNIT_BYTES).max(1) * UNIT_BYTES;
    let gain =
        (compression.clamp(1.0, MAX_COMPRESSION) / COMPRESSION_STEP).floor() * COMPRESSION_STEP;
    explicit.map_or(part(DEFAULT_SHARE * gain), |explicit| {
        if room_bytes == 0 {
            explicit
        } else {
            explicit.min(part(MAX_SHARE * compression.max(1.0)))
        }
    })
}

#[cfg(test)]
mod tests {
    use capacity::Volume;
    use store::{Durability, StoreConfig};

    use super::*;
    use crate::volume_meter::costs;

    /// The default limit on volumes of these sizes, which have one replica for each of them.
    fn default_mib(volume_mib: &[u64]) -> u64 {
        let names = || (0..volume_mib.len()).map(|number| number.to_string());
        let volumes = volume_mib.iter().map(|mib| Volume {
            stores: names().map(|shard| (shard, 0)).collect(),
            costs: costs(&StoreConfig::small(Durability::Always)),
            ..Volume::with_room(mib << 20)
        });
        let mut rooms = RecentRooms::new(if volume_mib.len() > 1 { 64 << 20 } else { 0 });
        limit_bytes(None, rooms.observe("0", &names().zip(volumes).collect()).unwrap(), 1.0) >> 20
    }

    #[test]
    fn the_default_limit_approaches_half_of_a_large_volume() {
        assert_eq!([0, 256, 1_024, 10_240].map(|mib| default_mib(&[mib])), [1, 28, 296, 4_904]);
    }

    #[test]
    fn replicas_share_the_smallest_volume_that_eviction_can_help() {
        assert_eq!(default_mib(&[10_240; 3]), 1_581);
        assert_eq!(default_mib(&[4_096, 1_024, 4_096]), 62);
        assert_eq!(default_mib(&[10_240, 0, 10_240]), 1_581);
    }

    #[test]
    fn a_new_neighbour_lowers_the_room_at_once_and_a_larger_one_only_if_it_lasts() {
        let mut rooms = RecentRooms::new(0);
        let mut observe = |sizes: &[u64]| {
            let stores = ('a'..).map(String::from).zip(sizes.iter().copied()).collect();
            rooms.observe(
                "a",
                &[("a".to_owned(), Volume { stores, ..Volume::with_room(100) })].into(),
            )
        };
        assert_eq!([observe(&[0]), observe(&[0, 0])], [Some(100), Some(50)]);
        assert!((1..SMOOTHED_MEASUREMENTS).all(|_| observe(&[0, 80]) == Some(50)));
        assert_eq!(observe(&[0, 80]), Some(20));
    }

    #[test]
    fn an_explicit_limit_holds_unless_the_stored_data_would_not_fit() {
        for (room_mib, compression, expected) in
            [(3_000, 1.0, 1_600), (1_001, 1.0, 700), (1_001, 3.0, 1_600), (0, 1.0, 1_600)]
        {
            assert_eq!(limit_bytes(Some(1_600 << 20), room_mib << 20, compression) >> 20, expected);
        }
    }
}
