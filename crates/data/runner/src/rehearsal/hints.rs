//! Pure. Predicts what a batch will need, so that its first round is usually its last. A wrong
//! prediction costs only time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use btree::{PAGE_BYTES, PageNo};
use resp::commands::Kind;
use ring::{PageRange, Point};
use store::RecordKey;
use transactions::{Extent, Write};

use super::copies::Copies;
use super::misses::{Misses, query_of};
use super::pages::CopiedTree;
use super::round::Needs;
use super::staging::Staging;
use crate::call::Call;
use crate::request::Request;

/// All hints are forgotten once there are any for this many collections.
pub(super) const MAX_COLLECTIONS: usize = 512;
/// The most pages that are predicted for one collection.
pub(super) const MAX_PAGES: usize = 48;
/// The most pages that are predicted for one batch.
const MAX_BATCH_PAGES: usize = 512;
/// A page is predicted until this many batches on its collection have not used it. The producers
/// and the consumers of a queue take turns, and use different pages.
const MAX_IDLE_BATCHES: u8 = 4;
/// A script with more keys is not expected to read their values. It may just delete them.
const MAX_SCRIPT_VALUES: usize = 64;

/// The pages that recent batches have used, by the point of their collection's key.
#[derive(Debug, Default)]
pub struct Hints(pub(super) BTreeMap<Point, Hint>);

#[derive(Debug)]
pub(super) struct Hint {
    range: PageRange,
    /// For each page, the number of batches since it was used.
    pages: BTreeMap<PageNo, u8>,
}

impl Hints {
    /// Returns what the requests declare, and the pages that they are likely to use.
    pub(super) fn first_needs(&self, requests: &[Arc<Request>]) -> Needs {
        let mut keys = Vec::with_capacity(requests.iter().map(|it| it.keys().len()).sum());
        let mut queries = Misses::default();
        let calls = requests.iter().flat_map(|it| it.calls().map(move |call| (call, it.context())));
        for (call, context) in calls {
            keys.extend(call.keys.iter().enumerate().map(|(at, key)| (key, extent_of(call, at))));
            if call.spec.kind == Kind::PubSub {
                queries.add_query(query_of(call.spec.id, call.command, *context));
            }
        }
        let watched = requests.iter().flat_map(|request| request.watched());
        let watched: BTreeSet<_> = watched.map(|(key, _)| key).collect();
        // A watched key may expire before the request's time.
        keys.extend(watched.iter().map(|key| (*key, Extent::Header)));
        // This keeps the largest extent of each key.
        keys.sort_unstable_by(|one, other| one.0.cmp(other.0).then(other.1.cmp(&one.1)));
        keys.dedup_by_key(|(key, _)| *key);
        let heads = keys.iter().filter(|(_, extent)| *extent == Extent::Whole);
        let pages: Vec<_> = heads
            .filter_map(|(key, _)| self.0.get(&key.point()))
            .flat_map(|hint| hint.pages.keys().map(|page| RecordKey::page(hint.range, *page)))
            .take(MAX_BATCH_PAGES)
            .collect();
        Needs {
            keys: keys.into_iter().map(|(key, extent)| (key.clone(), extent)).collect(),
            watched: watched.into_iter().cloned().collect(),
            pages,
            queries: queries.queries.into_values().collect(),
            scans: Vec::new(),
            written: Vec::new(),
        }
    }

    /// Remembers the pages that a batch has used.
    pub(super) fn learn(&mut self, requests: &[Arc<Request>], copies: &Copies, staging: &Staging) {
        for key in requests.iter().flat_map(|request| request.keys()) {
            if self.0.get(&key.point()).is_some_and(|it| !copies.trees.contains_key(&it.range)) {
                self.0.remove(&key.point());
            }
        }
        for (range, tree) in &copies.trees {
            let earlier = self.0.remove(&tree.head).filter(|hint| hint.range == *range);
            let mut hint = earlier.unwrap_or(Hint { range: *range, pages: BTreeMap::new() });
            hint.update(tree, staging);
            // Long elements, scans and scattered lookups are not worth predicting.
            let has_small_pages = tree.typical_page_bytes() <= 4 * PAGE_BYTES;
            if has_small_pages && (1..=MAX_PAGES).contains(&hint.pages.len()) {
                if self.0.len() >= MAX_COLLECTIONS {
                    self.0.clear();
                }
                self.0.insert(tree.head, hint);
            }
        }
    }
}

impl Hint {
    fn update(&mut self, tree: &CopiedTree, staging: &Staging) {
        self.pages.retain(|_, n_idle| {
            *n_idle += 1;
            *n_idle < MAX_IDLE_BATCHES
        });
        self.pages.extend(tree.used.iter().map(|page| (*page, 0)));
        let mut removed = BTreeSet::new();
        for (page, write) in staging.pages(self.range) {
            match write {
                // The others are the owner page and garbage lists.
                Write::Put { expiry_ms: None, .. } => drop(self.pages.insert(page, 0)),
                _ => drop(removed.insert(page)),
            }
        }
        if !removed.is_empty() {
            // The next batch is likely to consume as much of a queue as this one.
            let radius = (removed.len() + 2).min(MAX_PAGES / 2);
            let next = tree.neighbours(|page| removed.contains(&page).then_some(radius));
            self.pages.extend(next.into_iter().map(|page| (page, 0)));
            self.pages.retain(|page, _| !removed.contains(page));
        }
        if self.pages.len() > MAX_PAGES {
            self.pages.retain(|_, n_idle| *n_idle == 0);
        }
    }
}

/// How much a command is expected to read of the key with this index.
pub(super) fn extent_of(Call { command, spec, keys }: Call<'_>, index: usize) -> Extent {
    if spec.is_script() && keys.len() > MAX_SCRIPT_VALUES {
        return Extent::Header;
    }
    spec.extent(command, index)
}
