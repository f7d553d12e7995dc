//! Pure. Fuzzes the stored form of a collection: its head and its pages.

use std::ops::ControlFlow;

use btree::{Corrupt, Direction, PAGE_BYTES, PageNo, PageSource};
use bytes::Bytes;
use commands::collection::Head;

/// Separates the records in an input.
const SEPARATOR: u8 = b'|';
/// Damaged links can share a child, which multiplies the work. On a shard, the limits of the
/// command end that.
const MAX_READS: usize = 1_000;

/// The records of a collection. The first is its head, and the others are its pages by number.
struct Records {
    records: Vec<Bytes>,
    n_reads: usize,
}

impl PageSource for Records {
    type Error = Corrupt;

    fn page(&mut self, number: PageNo) -> Result<Option<Bytes>, Corrupt> {
        self.n_reads += 1;
        let index = usize::try_from(number).ok().filter(|_| self.n_reads <= MAX_READS);
        Ok(index.and_then(|index| self.records.get(index).cloned()))
    }
}

/// Reads and updates a tree. Each operation may fail, but an update that succeeds must leave a head
/// that survives a round trip.
pub(crate) fn pages(input: &[u8]) {
    let records = input.split(|byte| *byte == SEPARATOR).map(Bytes::copy_from_slice).collect();
    let pages = &mut Records { records, n_reads: 0 };
    let Some(Ok(head)) = pages.records.first().map(Head::decode) else { return };
    let (len, long) = (head.tree.len(), [0; PAGE_BYTES]);
    for direction in [Direction::Forward, Direction::Backward] {
        let _ = head.tree.visit(pages, 0..len, direction, |_, _| Ok(ControlFlow::Continue(())));
    }
    for operation in 0..6 {
        let mut head = head.clone();
        let outcome = match operation {
            0 => head.tree.insert(pages, b"b", &long).map(drop),
            1 => head.tree.remove(pages, b"c").map(drop),
            2 => head.tree.insert_at(pages, len / 2, [long]),
            3 => head.tree.set_at(pages, len / 2, b""),
            4 => head.tree.remove_range(pages, 1..len),
            _ => head.tree.remove_range(pages, 0..len / 2),
        };
        if outcome.is_ok() {
            assert_eq!(Head::decode(&head.encode()).map(|it| it.encode()), Ok(head.encode()));
        }
    }
}
