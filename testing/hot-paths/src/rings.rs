//! Pure. Benchmarks of the hash ring: hashing keys, finding their owners, and comparing two rings.

use std::hint::black_box;

use ring::{Point, Ring, diff};

use crate::inputs::{self, each};
use crate::{Case, Operation};

pub(crate) const CASES: &[Case] = &[
    Case::short("ring/point of a key of 16 bytes", || point(16)),
    Case::short("ring/point of a key of 64 bytes", || point(64)),
    Case::short("ring/owner among 5 shards", || owner(5)),
    Case::short("ring/owner among 30 shards", || owner(30)),
    Case::short("ring/range of a shard among 5", || range(5)),
    Case::short("ring/range of a shard among 30", || range(30)),
    Case { n_operations: 1, ..Case::long("ring/ring of 30 shards", build) },
    Case::long("ring/difference of 5 and 6 shards", difference),
];

fn ring_of(n_shards: u128) -> Ring {
    Ring::from_document(&inputs::document(n_shards)).expect("the document describes a ring")
}

fn points() -> impl Iterator<Item = Point> {
    inputs::keys().into_iter().map(|key| Point::of(key.as_bytes()))
}

fn point(n_bytes: usize) -> Operation {
    let key = vec![b'k'; n_bytes];
    Box::new(move || _ = black_box(Point::of(black_box(&key))))
}

fn owner(n_shards: u128) -> Operation {
    let ring = ring_of(n_shards);
    each(points(), move |point| _ = black_box(ring.owner_index(*point)))
}

/// The lookup that a shard does to check whether it owns a key.
fn range(n_shards: u128) -> Operation {
    let ranges = ring_of(n_shards).assignment().ranges_where(|owner| owner == "kv-0");
    each(points(), move |point| _ = black_box(ranges.range_of(*point)))
}

fn build() -> Operation {
    let document = inputs::document(30);
    Box::new(move || assert!(black_box(Ring::from_document(black_box(&document))).is_ok()))
}

fn difference() -> Operation {
    let (from, to) = (ring_of(5).assignment(), ring_of(6).assignment());
    Box::new(move || assert_eq!(diff(black_box(&from), black_box(&to)).len(), 5))
}
