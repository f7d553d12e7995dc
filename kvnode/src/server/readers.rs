//! Shell. The threads that read a shard's records from disk into its caches.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures_util::{StreamExt as _, stream};
use store::{Kind, ReadMode, Store};
use tokio::sync::Semaphore;

use crate::executor::{Extent, RecordRead};

/// Maximum number of threads that read for a shard at once.
pub(super) const MAX_READERS: u32 = 64;
const MIN_READERS: u32 = 8;
/// A shard has one reader for this much of its memory budget, because the allocator keeps about a
/// megabyte for each thread.
const BUDGET_BYTES_PER_READER: usize = 10 << 20;
/// Threads of the blocking pool that remain for other work when all readers are busy.
const N_SPARE_THREADS: usize = 16;
/// Maximum number of records that a thread reads before other commands get their turn.
const MAX_READS_PER_TURN: usize = 32;
/// No further value is read for a command once this many bytes have been. The page cache of the
/// smallest recommended shard would evict more before the command runs.
pub(super) const MAX_PREFETCH_BYTES: usize = 32 << 20;
/// A value of up to this size is never a blob, so it arrives with its header.
const MAX_INLINE_BYTES: usize = 2 << 10;

/// Counts the bytes of values that have been read for one command. Clones share the count.
#[derive(Clone, Default)]
pub(super) struct ReadBudget(Arc<AtomicUsize>);

impl ReadBudget {
    pub(super) fn spent_bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn is_spent(&self) -> bool {
        self.spent_bytes() >= MAX_PREFETCH_BYTES
    }

    /// Returns whether a value of this size may still be read.
    pub(super) fn spend(&self, n_bytes: usize) -> bool {
        self.0.fetch_add(n_bytes, Ordering::Relaxed) < MAX_PREFETCH_BYTES
    }
}

/// Limits the reads of a shard.
pub(super) struct Readers {
    store: Store,
    n_readers: u32,
    permits: Arc<Semaphore>,
}

impl Readers {
    pub(super) fn new(store: Store, budget_bytes: usize) -> Self {
        let n_readers = n_readers(budget_bytes);
        Self { store, n_readers, permits: Arc::new(Semaphore::new(n_readers as usize)) }
    }

    /// Waits until no reader holds the store open.
    pub(super) async fn wait_until_idle(&self) {
        let _all = self.permits.acquire_many(self.n_readers).await;
    }

    /// Has the kernel read the records in the background, unless all readers are busy. This takes
    /// one thread for all of them, but nobody learns when they have arrived.
    pub(super) fn hint(&self, mut reads: Vec<RecordRead>) {
        let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() else { return };
        let store = self.store.clone();
        shell::blocking::start(move || {
            let is_cold = |read: &RecordRead| !try_read(&store, read, ReadMode::Hint);
            reads.retain(is_cold);
            // A record that has arrived by then may refer to a blob.
            if let Some(last) = reads.pop() {
                try_read(&store, &last, ReadMode::Prefetch);
                reads.retain(is_cold);
            }
            drop((store, permit));
        });
    }

    /// Waits until the records are in memory, as far as the budget allows. If one cannot be read,
    /// its command will report that. Returns whether any is a page or the head of a paged string.
    pub(super) async fn read(&self, reads: &[RecordRead], budget: &ReadBudget) -> bool {
        // One command leaves half of the readers to others.
        let n_readers = self.n_readers as usize / 2;
        let n_each = reads.len().div_ceil(n_readers).clamp(1, MAX_READS_PER_TURN);
        let turns = reads.chunks(n_each).map(|it| self.take_turn(it.to_vec(), budget.clone()));
        let turns = stream::iter(turns).buffer_unordered(n_readers);
        turns.fold(false, async |any, has_pages| any || has_pages).await
    }

    async fn take_turn(&self, reads: Vec<RecordRead>, budget: ReadBudget) -> bool {
        let read_all = move |store: &Store| {
            let mut has_pages = false;
            reads.iter().for_each(|read| has_pages |= prefetch(store, read, &budget));
            has_pages
        };
        self.run(read_all).await.unwrap_or(false)
    }

    /// Runs work on one of the threads. Returns `None` at shutdown.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Option<T> {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok()?;
        let store = self.store.clone();
        // The permit comes back here, so that the next read finds the thread idle and reuses it.
        let (result, _permit) = shell::blocking::run(move || (work(&store), permit)).await.ok()?;
        Some(result)
    }
}

fn n_readers(budget_bytes: usize) -> u32 {
    let n_affordable = u32::try_from(budget_bytes / BUDGET_BYTES_PER_READER);
    n_affordable.unwrap_or(u32::MAX).clamp(MIN_READERS, MAX_READERS)
}

/// The size of the data thread's blocking pool. The permits alone do not limit it, because a thread
/// returns its permit before it is idle.
pub(super) fn max_blocking_threads(budget_bytes: usize) -> usize {
    n_readers(budget_bytes) as usize + N_SPARE_THREADS
}

/// Returns whether the record is a page or the head of a paged string.
fn prefetch(store: &Store, read: &RecordRead, budget: &ReadBudget) -> bool {
    let Ok(Some(header)) = store.header(&read.key, ReadMode::Prefetch) else { return false };
    if read.extent == Extent::Whole
        && budget.spend(header.value_bytes)
        && header.value_bytes > MAX_INLINE_BYTES
    {
        try_read(store, read, ReadMode::Prefetch);
    }
    header.kind == Kind::PagedString || read.key.as_page().is_some()
}

/// Makes a read only for its effect on the caches. Returns whether it has succeeded.
fn try_read(store: &Store, read: &RecordRead, mode: ReadMode) -> bool {
    match read.extent {
        Extent::Header => store.header(&read.key, mode).is_ok(),
        Extent::Whole => store.read(&read.key, mode).is_ok(),
    }
}
