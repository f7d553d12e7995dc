//! Shell. Adds the missing keys of a source to databases that are in use, and compares the others.
//!
//! Keys are looked up before they are written. The replies to the writes could not tell a client's
//! key from one that a request with a lost reply has written.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use rdb::Entry;

use super::{DifferentKey, Load, MAX_CLOCK_SKEW_MS};
use crate::compare::{Size, lengths, outlasts};
use crate::{Difference, Error, Piece, Write, Written};

/// What is known about a key after some of its parts.
#[derive(Clone, Debug)]
struct KeyState {
    /// Whether the cluster had the key before its first part.
    is_present: bool,
    lengths: RangeInclusive<u64>,
    n_bytes: usize,
}

pub(super) struct Merger<'a> {
    load: &'a Load<'a>,
    /// The collections with further parts, by database and key.
    unfinished: RefCell<BTreeMap<(u32, Vec<u8>), KeyState>>,
    /// Those of them in which a part has differed.
    differing: RefCell<BTreeSet<(u32, Vec<u8>)>>,
}

impl<'a> Merger<'a> {
    pub(super) fn new(load: &'a Load<'a>) -> Self {
        Self { load, unfinished: RefCell::default(), differing: RefCell::default() }
    }

    pub(super) async fn write(&self, writes: Vec<Write>, now_ms: u64) -> Result<(), Error> {
        let cluster = self.load.cluster;
        let firsts = writes.iter().filter_map(place).filter(|it| it.offset.unwrap_or(0) == 0);
        let mut exist = cluster.have(&Vec::from_iter(firsts.map(|it| it.entry))).await?.into_iter();
        let (mut present, mut absent) = (Vec::new(), Vec::new());
        for write in writes {
            let state = place(&write).map(|place| self.advance(place, &mut exist, now_ms));
            let is_present = state.as_ref().is_some_and(|it| it.is_present);
            if is_present { &mut present } else { &mut absent }.push((write, state));
        }
        let (writes, states): (Vec<_>, Vec<_>) = absent.into_iter().unzip();
        let mut written = cluster.write(&writes).await?;
        if written.skipped_existing > 0 {
            // Either a client has been faster, or a request was repeated.
            let n_different = self.compare(writes.iter().zip(&states), now_ms).await?;
            let n_own = written.skipped_existing.saturating_sub(n_different);
            written.written += n_own;
            written.skipped_existing -= n_own;
        }
        self.compare(present.iter().map(|(write, state)| (write, state)), now_ms).await?;
        let kept = present.iter().filter_map(|(write, _)| place(write)).filter(|it| it.is_last);
        written += Written { skipped_existing: kept.count() as u64, ..Written::default() };
        self.load.count(written);
        Ok(())
    }

    /// Adds a part to the state of its key. A first part takes the next answer of `exist`.
    fn advance(
        &self,
        place: Place<'_>,
        exist: &mut impl Iterator<Item = bool>,
        now_ms: u64,
    ) -> KeyState {
        let Place { entry, offset, is_last } = place;
        let earlier = offset.and_then(|_| self.unfinished.borrow_mut().remove(&name(entry)));
        let earlier = earlier.unwrap_or_else(|| {
            let is_present = exist.next() == Some(true) && outlasts(entry.expiry_ms, now_ms);
            KeyState { is_present, lengths: 0..=0, n_bytes: 0 }
        });
        let ((least, most), own) = (earlier.lengths.into_inner(), lengths(&entry.value, now_ms));
        let state = KeyState {
            lengths: least + own.start()..=most + own.end(),
            n_bytes: earlier.n_bytes + entry.value.n_bytes(),
            ..earlier
        };
        if !is_last {
            self.unfinished.borrow_mut().insert(name(entry), state.clone());
        }
        state
    }

    /// Records the keys that differ and end with these writes. Returns their number.
    async fn compare<'w>(
        &self,
        writes: impl Iterator<Item = (&'w Write, &'w Option<KeyState>)>,
        now_ms: u64,
    ) -> Result<u64, Error> {
        let end_ms = now_ms.saturating_add(MAX_CLOCK_SKEW_MS);
        let keys = writes.filter_map(|(write, state)| place(write).zip(state.as_ref()));
        // The staged parts of a key that this run writes are not visible before its last.
        let keys = Vec::from_iter(keys.filter(|(place, state)| {
            (state.is_present || place.is_last) && outlasts(place.entry.expiry_ms, end_ms)
        }));
        let pieces = keys.iter().map(|(Place { entry, offset, is_last }, state)| Piece {
            entry,
            offset: *offset,
            is_last: *is_last,
            lengths: is_last.then(|| state.lengths.clone()),
        });
        let found = self.load.cluster.compare(&Vec::from_iter(pieces)).await?;
        let mut n_different = 0;
        for ((Place { entry, offset, is_last }, state), found) in keys.into_iter().zip(found) {
            let mut differing = self.differing.borrow_mut();
            // A TTL that a client has renewed, or that was resumed before, loses no data.
            let differs =
                offset.is_some() && differing.remove(&name(entry)) || found > Some(Difference::Ttl);
            if differs && !is_last {
                differing.insert(name(entry));
            } else if differs {
                let size =
                    Size { data_type: entry.value.data_type(), length: *state.lengths.end() };
                let (database, key) = name(entry);
                let key = DifferentKey { database, key, in_source: size, in_cluster: None };
                self.load.differences.borrow_mut().add(key, state.n_bytes);
                n_different += 1;
            }
        }
        Ok(n_different)
    }

    /// Measures the listed keys in the cluster.
    pub(super) async fn finish(&self) -> Result<(), Error> {
        let mut differences = self.load.differences.take();
        for it in differences.listed_mut() {
            let database = u8::try_from(it.database).map_err(Error::invalid)?;
            it.in_cluster = self.load.cluster.measure(database, &it.key).await?;
        }
        self.load.differences.replace(differences);
        Ok(())
    }
}

/// A whole key, or a part and its place in its key.
#[derive(Clone, Copy)]
struct Place<'a> {
    entry: &'a Entry,
    offset: Option<u64>,
    is_last: bool,
}

const fn place(write: &Write) -> Option<Place<'_>> {
    match write {
        Write::Insert(entry) => Some(Place { entry, offset: None, is_last: true }),
        Write::Part { part, .. } => {
            Some(Place { entry: &part.entry, offset: Some(part.offset), is_last: part.is_last })
        }
        _ => None,
    }
}

fn name(entry: &Entry) -> (u32, Vec<u8>) {
    (entry.database, entry.key.to_vec())
}
