//! Tests of single rules. `testing/model` checks how they work together.

mod commit;
mod contexts;
mod encoding;
mod forwarding;
mod participant;

use commands::Change;
use ring::Point;
use store::RecordKey;

use crate::Write;

/// The first point of a slot, which is also the point of [`key`].
fn point(number: u16) -> Point {
    Point(u128::from(number) << 112)
}

fn key(number: u16) -> RecordKey {
    RecordKey::with_point(point(number), b"key")
}

fn puts(keys: &[u16]) -> Vec<(RecordKey, Write)> {
    let put = Write::Put { value: "value".into(), expiry_ms: None, change: Change::Content };
    keys.iter().map(|number| (key(*number), put.clone())).collect()
}
