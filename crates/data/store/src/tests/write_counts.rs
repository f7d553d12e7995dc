//! Tests of counting the writes to each slice.

use super::*;

#[test]
fn splitting_a_range_yields_its_part_of_each_slice() {
    let inner = RingRange::new(Point(5), Point(u128::MAX / 1_000)).unwrap();
    for (range, n_slices) in [(RingRange::FULL, 4_096), (inner, 5), (Point(7).slot(), 1)] {
        let parts: BTreeMap<_, _> = Slice::split(range).collect();
        assert_eq!(parts.len(), n_slices);
        assert_eq!(parts.values().copied().collect::<RangeSet>(), range.into());
        for (slice, part) in parts {
            assert_eq!([Slice::of(part.start()), Slice::of(part.last())], [slice; 2]);
        }
    }
}

#[test]
fn every_kind_of_write_is_counted_in_its_slice() {
    for durability in [Durability::Always, Durability::EverySec] {
        let (_engine, store) = new_memory_store(durability);
        let (key, mut writer) = (RecordKey::new(b"k"), store.writer().unwrap());
        let counted = || store.write_counts().of(Slice::of(key.point()));
        let large = "v".repeat(usize::try_from(ring::MIN_LARGE_KEY_BYTES).unwrap());

        writer.write(Op::Put(key.clone(), record(1, &large)));
        assert_eq!(counted(), Writes::default(), "a scan cannot see the write yet");
        wait_for(writer.seal(BlockingLimit::None).unwrap(), store.released_watch());
        assert_eq!(counted(), Writes { all: 1, large: 1 });

        let header = Op::PutHeader(key.clone(), expiring(2, &large, Some(9)), None);
        store.commit(&[header]).unwrap();
        assert_eq!(counted().all, 2);
        apply(&store, &[(key.clone(), expiring(3, "v", Some(9)))]).unwrap();
        assert_eq!(counted().all, 3);
        store.delete_ranges(&RangeSet::full(), 3, TrimKind::Records, |_| true).unwrap();
        assert_eq!(counted(), Writes { all: 4, large: 1 });
        assert_eq!(store.write_counts().total(), 4);
    }
}
