//! Shell. Surveys, copies and compares a source that can be read several times, and never changes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use futures_util::TryStreamExt as _;
use rdb::{Entry, Item, Part};
use ring::DatabaseSet;
use shell::rng::{OsRng, Rng as _};

use super::expiry::HashExpiries;
use super::inventory::{Inventory, size};
use super::merge::Merger;
use super::{Admission, Load, LoadError, MAX_CLOCK_SKEW_MS};
use crate::compare::outlasts;
use crate::{Digest, Error, KeyPatterns, OnConflict, Progress, Snapshot, Write};

/// Parsed records are much larger than encoded ones, so a source is parsed in batches.
const MAX_BATCH_ITEMS: usize = 4_096;
const MAX_BATCH_BYTES: u64 = 1 << 20;
/// How often a comparison starts over because its snapshot was lost.
const MAX_COMPARISON_RESTARTS: u32 = 3;

/// A backup, a restore point or a file.
#[expect(async_fn_in_trait, reason = "a load runs on one thread")]
pub trait Records {
    /// The source's own failures, and those of the load.
    type Error: From<Error>;
    /// What the source learns by being read.
    type Report;

    /// Passes the selected items to `consume`, with the cluster's database numbers. Several batches
    /// may be consumed at once, but the parts of a key follow each other.
    async fn read(
        &self,
        phase: &'static str,
        consume: &impl AsyncFn(Vec<Item>) -> Result<(), Error>,
    ) -> Result<Self::Report, Self::Error>;

    /// Reads the whole source. With `start_ms`, the cluster's Unix time, the inventory can later be
    /// [compared](Load::compare_records).
    async fn inventory(
        &self,
        start_ms: Option<u64>,
    ) -> Result<(Inventory, Self::Report), Self::Error> {
        let inventory = RefCell::new(Inventory::new(start_ms));
        let add =
            async |items: Vec<Item>| items.iter().try_for_each(|it| inventory.borrow_mut().add(it));
        let report = self.read("checking", &add).await?;
        Ok((inventory.into_inner(), report))
    }
}

/// Collects the items for one call of the consumer of [`Records::read`].
#[derive(Debug, Default)]
pub struct ItemBatch {
    /// The items so far.
    pub items: Vec<Item>,
    /// The size of their values, and of the part of the source that they are slices of, in bytes.
    pub n_bytes: u64,
}

impl ItemBatch {
    /// Adds what took `n_bytes` in the source, if it is selected. Returns the batch if it is full.
    pub fn push(&mut self, item: Option<Item>, n_bytes: u64) -> Option<Self> {
        let value_bytes =
            item.as_ref().and_then(entry_of).map_or(0, |it| it.value.n_bytes() as u64);
        self.n_bytes += n_bytes.max(value_bytes);
        self.items.extend(item);
        let is_full = self.items.len() >= MAX_BATCH_ITEMS || self.n_bytes >= MAX_BATCH_BYTES;
        is_full.then(|| std::mem::take(self))
    }
}

const fn entry_of(item: &Item) -> Option<&Entry> {
    match item {
        Item::Entry(entry) | Item::Part(Part { entry, .. }) => Some(entry),
        Item::Script(_) | Item::Library(_) | Item::Skipped(_) => None,
    }
}

/// The keys of a source that a database lacks.
#[derive(Clone, Copy, Default)]
struct Missing {
    keys: u64,
    /// Their approximate size.
    bytes: u64,
}

impl Load<'_> {
    /// Fails if a value is too large for the cluster, or a database has no room for its keys.
    pub async fn check_capacity<R: Records>(
        &self,
        records: &R,
        inventory: &Inventory,
    ) -> Result<(), R::Error> {
        let mut missing = None;
        for (&database, &bytes) in &inventory.bytes {
            let capacity = self.cluster.capacity(database).await?;
            let (size, key) = inventory.largest.clone();
            if let Some(limit) = capacity.max_value_bytes.filter(|limit| size > *limit) {
                return Err(Error::from(LoadError::ValueTooLarge { key, size, limit }).into());
            }
            let Some(free) = capacity.free_bytes.filter(|free| bytes > *free) else { continue };
            if missing.is_none() {
                missing = Some(Box::pin(self.find_missing(records)).await?);
            }
            let found = missing.as_ref().and_then(|it| it.get(&database.into()));
            let needed = found.map_or(0, |it| it.bytes);
            // A full database refuses even the write of a key that exists.
            if needed > free || free == 0 {
                return Err(Error::from(LoadError::NoRoom { database, needed, free }).into());
            }
        }
        Ok(())
    }

    /// Writes the keys and the scripts. Only with `overwrite` does it change an existing key.
    pub async fn copy_records<R: Records>(
        &self,
        records: &R,
        phase: &'static str,
    ) -> Result<R::Report, R::Error> {
        let (expiries, merger) = (RefCell::new(HashExpiries::default()), Merger::new(self));
        // This separates the parts of this run from those that other runs have staged.
        let (nonce, overwrites) = (OsRng.next_u64(), self.options.overwrite);
        let copy = async |items: Vec<Item>| {
            let now_ms = self.cluster.now_ms().await?;
            let to_write = |mut item| {
                let end_ms = expiries.borrow_mut().mark_if_expired(&mut item, now_ms);
                let on_conflict =
                    if overwrites { OnConflict::Reset { end_ms } } else { OnConflict::Keep };
                match item {
                    Item::Entry(entry) if overwrites => Some(Write::Reset(entry)),
                    Item::Entry(entry) => Some(Write::Insert(entry)),
                    Item::Part(part) => Some(Write::Part { part, nonce, on_conflict }),
                    Item::Script(source) => Some(Write::Script(source)),
                    Item::Library(_) | Item::Skipped(_) => None,
                }
            };
            let writes = Vec::from_iter(items.into_iter().filter_map(to_write));
            self.check_claim().await?;
            if self.is_merge() && !overwrites {
                return Box::pin(merger.write(writes, now_ms)).await;
            }
            let mut written = self.cluster.write(&writes).await?;
            // The cluster had none of the keys, so a repeated request has met its first attempt.
            if !self.is_merge() && self.admission == Admission::Start {
                written.written += std::mem::take(&mut written.skipped_existing);
            }
            self.count(written);
            Ok(())
        };
        let report = records.read(phase, &copy).await?;
        merger.finish().await?;
        Ok(report)
    }

    /// Compares the keys, values and expiry times with the selected keys of a snapshot. Returns the
    /// number of those, and a difference.
    ///
    /// A merge leaves the databases to their clients, so only the presence of its keys is checked.
    pub async fn compare_records<R: Records>(
        &self,
        records: &R,
        inventory: &Inventory,
    ) -> Result<(u64, Option<String>), R::Error> {
        let Some(start_ms) = inventory.start_ms else {
            Box::pin(self.check_presence(records)).await?;
            return Ok((inventory.keys, None));
        };
        let mut n_restarts = 0;
        let mut digests = loop {
            let snapshot = self.cluster.snapshot_for_restore(self.max_pause()).await?;
            let (databases, only) = (inventory.databases(), &self.options.only);
            let digests = snapshot.digests(databases, only, start_ms, self.progress).await;
            snapshot.close().await;
            match digests {
                Err(Error::SnapshotGone(_)) if n_restarts < MAX_COMPARISON_RESTARTS => {
                    n_restarts += 1;
                }
                digests => break digests?,
            }
        };
        let end_ms = self.cluster.now_ms().await?.saturating_add(MAX_CLOCK_SKEW_MS);
        let (mut n_keys, mut difference) = (0, None);
        for (database, expected) in &inventory.digests {
            let found = digests.remove(database).unwrap_or_else(|| Digest::new(start_ms));
            n_keys += found.checksum(start_ms).keys;
            let [found, expected] = [&found, expected].map(|it| it.checksum(end_ms));
            difference = difference.or((found.hash != expected.hash).then(|| {
                format!(
                    "database {database} has other keys or values (it has {} keys, and should have \
                     {})",
                    found.keys, expected.keys
                )
            }));
        }
        Ok((n_keys, difference))
    }

    /// A missing key is an error only where the cluster itself may have evicted it.
    async fn check_presence<R: Records>(&self, records: &R) -> Result<(), R::Error> {
        let missing = self.find_missing(records).await?;
        let evictions = self.cluster.evictions(self.options.databases.targets()).await;
        for (database, Missing { keys: missing, .. }) in
            missing.into_iter().filter(|it| it.1.keys > 0)
        {
            if evictions.contains_key(&database) {
                return Err(Error::from(LoadError::KeysMissing { database, missing }).into());
            }
            self.progress.warn(format!(
                "clients have already deleted {missing} of the keys that were restored into \
                 database {database}, which a selective restore leaves open"
            ));
        }
        Ok(())
    }

    async fn find_missing<R: Records>(
        &self,
        records: &R,
    ) -> Result<BTreeMap<u32, Missing>, R::Error> {
        let missing = RefCell::new(BTreeMap::<u32, Missing>::new());
        let look_up = async |items: Vec<Item>| {
            let end_ms = self.cluster.now_ms().await?.saturating_add(MAX_CLOCK_SKEW_MS);
            let lasting = items.iter().filter_map(|item| {
                let is_last = !matches!(item, Item::Part(Part { is_last: false, .. }));
                Some((entry_of(item).filter(|it| outlasts(it.end_ms(), end_ms))?, is_last))
            });
            let (entries, are_last): (Vec<_>, Vec<_>) = lasting.unzip();
            let exist = self.cluster.have(&entries).await?;
            for ((entry, is_last), _) in entries.iter().zip(are_last).zip(exist).filter(|it| !it.1)
            {
                let mut missing = missing.borrow_mut();
                let sum = missing.entry(entry.database).or_default();
                *sum =
                    Missing { keys: sum.keys + u64::from(is_last), bytes: sum.bytes + size(entry) };
            }
            Ok(())
        };
        records.read("comparing", &look_up).await?;
        Ok(missing.into_inner())
    }
}

impl Snapshot {
    /// Computes the digest of the selected keys in each of these databases that has any. See
    /// [`Digest::new`] for `start_ms`.
    pub async fn digests(
        &self,
        databases: DatabaseSet,
        only: &KeyPatterns,
        start_ms: u64,
        progress: &Progress,
    ) -> Result<BTreeMap<u8, Digest>, Error> {
        let (mut digests, mut pages) = (BTreeMap::new(), self.pages("comparing", progress));
        while let Some(page) = pages.try_next().await? {
            for item in page.items() {
                let item = item?;
                if let Item::Skipped(skipped) = &item {
                    return Err(Error::invalid(skipped));
                }
                let Some(entry) = entry_of(&item) else { continue };
                let database = u8::try_from(entry.database).unwrap_or(u8::MAX);
                if databases.contains(database) && only.matches(&entry.key)? {
                    let digest = digests.entry(database).or_insert_with(|| Digest::new(start_ms));
                    match &item {
                        Item::Part(part) => digest.add_part(part),
                        _ => digest.add(entry),
                    }
                }
            }
        }
        Ok(digests)
    }
}
