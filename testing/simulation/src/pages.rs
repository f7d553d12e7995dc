//! Shell. Checks the pages of the collections on a simulated disk.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use btree::{Corrupt, Direction, PageNo, PageSource};
use bytes::Bytes;
use commands::collection::Head;
use engine::Engine;
use ring::{PageRange, RangeSet};
use store::{Durability, Kind, OWNER_PAGE, Record, RecordKey, Store, StoreConfig};

use crate::plan::DISTANT_EXPIRY_MS;
use crate::violation::Invariant;

/// The result of [`check`].
pub(crate) struct Census {
    /// Number of pages that a key refers to.
    pub(crate) n_reachable: usize,
    /// Number of pages that no key refers to, or whose key is about to expire.
    pub(crate) n_garbage: usize,
    /// Number of hashes with field TTLs.
    pub(crate) n_expiring_hashes: usize,
    /// The type of each collection that has pages.
    pub(crate) paged: Vec<Kind>,
    /// The intents and decisions of transactions.
    pub(crate) unfinished: Vec<RecordKey>,
}

/// The pages that no tree has read yet, and the collection that is being read.
struct Unread<'a>(&'a mut BTreeMap<RecordKey, Bytes>, PageRange);

impl PageSource for Unread<'_> {
    type Error = Corrupt;

    fn page(&mut self, number: PageNo) -> Result<Option<Bytes>, Corrupt> {
        Ok(self.0.remove(&RecordKey::page(self.1, number)))
    }
}

/// Checks NoMissingPage: every collection in `ranges` has all its pages, and shares none.
pub(crate) fn check(engine: Arc<dyn Engine>, ranges: &RangeSet) -> anyhow::Result<Census> {
    let store = Store::without_thread(engine, StoreConfig::small(Durability::Always));
    // A handoff's target may keep a flushed head whose pages the source has already deleted.
    let flushes = store.flushes()?;
    let (mut pages, mut heads) = (BTreeMap::new(), Vec::new());
    let mut unfinished = Vec::new();
    for entry in ranges.iter().flat_map(|range| store.scan(range, None)) {
        let (key, record) = entry?;
        let Record { version, kind, expiry_ms, value: Some(value) } = Record::decode(record)?
        else {
            continue;
        };
        if key.as_page().is_some() {
            pages.insert(key, value);
        } else if key.as_transaction_record().is_some() {
            unfinished.push(key);
        } else if kind.is_tree()
            && expiry_ms.is_none_or(|at_ms| at_ms == DISTANT_EXPIRY_MS)
            && !flushes.hides(&key, version)
        {
            heads.push((key, kind, Head::decode(&value)?));
        }
    }
    let n_pages = pages.len();
    let n_expiring_hashes = heads.iter().filter(|(_, kind, _)| *kind == Kind::ExpiringHash).count();
    let mut paged = Vec::new();
    for (key, kind, head) in heads {
        let Some(range) = head.pages(&key) else { continue };
        read_whole(&key, &head, &mut Unread(&mut pages, range))
            .with_context(|| key.key().escape_ascii().to_string())
            .context(Invariant::NoMissingPage)?;
        paged.push(kind);
    }
    Ok(Census {
        n_reachable: n_pages - pages.len(),
        n_garbage: pages.len(),
        n_expiring_hashes,
        paged,
        unfinished,
    })
}

fn read_whole(key: &RecordKey, head: &Head, pages: &mut Unread<'_>) -> anyhow::Result<()> {
    let owner = pages.page(OWNER_PAGE)?;
    ensure!(owner.as_ref() == Some(key.as_bytes()), "its owner page is {owner:?}");
    let mut n_entries = 0;
    head.tree.visit(pages, 0..u64::MAX, Direction::Forward, |_, _| {
        n_entries += 1;
        Ok(ControlFlow::Continue(()))
    })?;
    ensure!(n_entries == head.tree.len(), "it has {n_entries} of {} entries", head.tree.len());
    Ok(())
}
