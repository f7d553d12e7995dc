//! Shell. The data thread's view of the store. Reads see uncommitted writes, and report the batch
//! that must be released before their result may be sent to a client.

use std::collections::{BTreeMap, VecDeque, btree_map};
use std::iter::Peekable;
use std::sync::Arc;

use bytes::Bytes;
use engine::{Change, LogMarker};
use invariant::invariant;
use receipts::ReceiptLedger;
use ring::{DatabaseSet, RingRange};
use shell::rng::{OsRng, Rng as _};

use super::commit_queue::SealedBatch;
use super::databases::HeaderScan;
use super::marks::Marks;
use super::meta::{RECEIPTS_PREFIX, VOTES_PREFIX, slot_change};
use super::record::key_range;
use super::{
    BatchNo, BlockingLimit, Flushes, MetaKey, Op, ReadMode, Record, RecordHeader, RecordKey,
    ScannedHeader, Scope, Store, StoreError, VoteLog, Written,
};

/// Collects writes into batches. Each store has one writer, which the data thread owns.
///
/// Dropping the writer discards any writes in the open batch.
pub struct Writer {
    store: Store,
    /// The newest write of each key in the unreleased batches.
    overlay: BTreeMap<RecordKey, Pending>,
    open_batch_no: BatchNo,
    ops: Vec<Op>,
    /// The metadata of the open batch, apart from the flushes.
    meta: Vec<(MetaKey, Bytes)>,
    sealed: VecDeque<SealedBatch>,
    /// Total size of the open batch and the unreleased sealed ones.
    n_pending_bytes: usize,
    flushes: Flushes,
    /// The batch that last changed `flushes`, or 0.
    flushes_batch: BatchNo,
    receipts: ReceiptLedger,
    votes: VoteLog,
    n_effects: u64,
    marks: Marks,
}

struct Pending {
    batch: BatchNo,
    /// Index of the operation in its batch.
    index: usize,
    /// A header is on its own only if its value has been committed.
    written: Written,
}

impl Writer {
    pub(super) fn new(store: Store, flushes: Flushes) -> Self {
        let (overlay, sealed) = (BTreeMap::new(), VecDeque::new());
        Self {
            receipts: store.load_receipts(),
            votes: store.load_votes(),
            n_effects: 0,
            marks: Marks::new(OsRng.next_u64()),
            store,
            overlay,
            open_batch_no: 1,
            ops: Vec::new(),
            meta: Vec::new(),
            sealed,
            n_pending_bytes: 0,
            flushes,
            flushes_batch: 0,
        }
    }

    /// Returns the underlying store.
    #[inline]
    pub const fn store(&self) -> &Store {
        &self.store
    }

    /// Returns the routers' sessions. Each batch stores the receipts recorded before it is sealed.
    #[inline]
    pub const fn receipts(&mut self) -> &mut ReceiptLedger {
        &mut self.receipts
    }

    /// Returns the sessions together with a function that reads their slots, which may wait for
    /// the disk.
    pub fn receipts_with_slots(&mut self) -> (&mut ReceiptLedger, impl Fn(usize) -> Option<Bytes>) {
        let Self { receipts, store, sealed, .. } = self;
        (receipts, |slot| store.read_receipts(sealed, slot))
    }

    /// Whether the disk can take a receipt of `n_bytes` after the unreleased writes.
    pub fn has_space_for_receipt(&mut self, n_bytes: usize) -> bool {
        let n_bytes = (n_bytes + self.pending_bytes()) as u64;
        self.store.disk.has_space_for_receipts(&*self.store.engine, n_bytes)
    }

    /// Returns the log of votes. Each batch stores the entries appended before it is sealed.
    #[inline]
    pub const fn votes(&mut self) -> &mut VoteLog {
        &mut self.votes
    }

    /// Returns the log of votes together with the sessions.
    pub const fn votes_and_receipts(&mut self) -> (&mut VoteLog, &mut ReceiptLedger) {
        (&mut self.votes, &mut self.receipts)
    }

    /// Returns the marks, which know of this writer's writes and flushes. The caller must
    /// [outdate](Marks::outdate) them before it serves records that have arrived in another way.
    pub const fn marks(&mut self) -> &mut Marks {
        &mut self.marks
    }

    /// Returns a counter that increases with every write.
    #[inline]
    pub const fn n_effects(&self) -> u64 {
        self.n_effects + self.votes.n_appended()
    }

    /// Counts an effect outside the store as a write, so that its receipt gets a batch.
    pub const fn note_effect(&mut self) {
        self.n_effects += 1;
        self.receipts.request_commit();
    }

    /// Returns the newest record of a key, and the number of the unreleased batch that wrote or
    /// removed it. The number is 0 if there is no such batch. A flushed record is absent.
    #[inline]
    pub fn get(&mut self, key: &RecordKey) -> Result<(Option<Record>, BatchNo), StoreError> {
        self.read(key, ReadMode::Blocking)
    }

    /// Like [`Writer::get`], in the given mode.
    #[inline]
    pub fn read(
        &mut self,
        key: &RecordKey,
        mode: ReadMode,
    ) -> Result<(Option<Record>, BatchNo), StoreError> {
        self.forget_released();
        let found = match self.overlay.get(key) {
            Some(Pending { written, batch, .. }) => {
                (written.clone().into_record(|| self.store.read(key, mode))?, *batch)
            }
            None => (self.store.read(key, mode)?, 0),
        };
        let is_flushed = found.0.as_ref().is_some_and(|it| self.flushes.hides(key, it.version));
        Ok(if is_flushed { (None, self.flushes_batch) } else { found })
    }

    /// Like [`Writer::read`], but does not read a large value.
    pub fn header(
        &mut self,
        key: &RecordKey,
        mode: ReadMode,
    ) -> Result<(Option<RecordHeader>, BatchNo), StoreError> {
        self.forget_released();
        let found = match self.overlay.get(key) {
            Some(pending) => (pending.written.header()?, pending.batch),
            None => (self.store.header(key, mode)?, 0),
        };
        let is_flushed = found.0.is_some_and(|header| self.flushes.hides(key, header.version));
        Ok(if is_flushed { (None, self.flushes_batch) } else { found })
    }

    /// Returns the flushes, including uncommitted changes.
    pub const fn flushes(&self) -> &Flushes {
        &self.flushes
    }

    /// Adds flushes to the open batch, and returns a batch by which they are committed. All later
    /// writes must have higher versions.
    pub fn add_flushes(&mut self, added: &Flushes) -> BatchNo {
        self.n_effects += 1;
        self.marks.outdate();
        self.set_flushes(self.flushes.union(added));
        self.last_batch()
    }

    /// Notes in the open batch that a client has flushed these databases.
    pub fn note_flushed(&mut self, databases: DatabaseSet) {
        self.meta.push((MetaKey::LastFlushed, databases.bits().to_be_bytes().to_vec().into()));
    }

    /// Ends the open batch with a marker, and submits it. No later write shares its log entry.
    pub fn seal_with(&mut self, marker: LogMarker) {
        self.meta.push((MetaKey::LogMarker, marker.encode()));
        self.seal(BlockingLimit::None);
    }

    /// Forgets flushes whose records have all been deleted. Later flushes remain.
    pub fn remove_flushes(&mut self, purged: &Flushes) {
        self.set_flushes(self.flushes.subtract(purged));
    }

    fn set_flushes(&mut self, flushes: Flushes) {
        if flushes != self.flushes {
            self.flushes = flushes;
            self.flushes_batch = self.open_batch_no;
        }
    }

    #[inline]
    fn is_open_batch_empty(&self) -> bool {
        self.ops.is_empty()
            && self.meta.is_empty()
            && self.flushes_batch != self.open_batch_no
            && !self.receipts.needs_commit()
            && !self.votes.needs_commit()
    }

    /// Adds an operation to the open batch.
    #[inline]
    pub fn write(&mut self, mut op: Op) {
        self.n_effects += 1;
        self.marks.record_write(op.key().point());
        let earlier = self.overlay.get_mut(op.key());
        if let Some(Pending { written: Written::Record(record), .. }) = earlier.as_deref() {
            op = op.with_value_of(Some(record));
        }
        self.n_pending_bytes += op.n_bytes();
        let next =
            Pending { batch: self.open_batch_no, index: self.ops.len(), written: op.written() };
        let earlier = earlier.filter(|earlier| earlier.batch == self.open_batch_no);
        let earlier = earlier.and_then(|earlier| Some((self.ops.get_mut(earlier.index)?, earlier)));
        if let Some((earlier_op, earlier)) = earlier {
            self.n_pending_bytes -= earlier_op.n_bytes();
            *earlier_op = earlier_op.followed_by(op);
            earlier.written = next.written;
        } else {
            self.overlay.insert(op.key().clone(), next);
            self.ops.push(op);
        }
    }

    /// Iterates over the headers of `range` after the key `after` in point order, taking unreleased
    /// writes and removals into account. Flushed records appear as tombstones, so that the caller
    /// can bound its work.
    pub fn scan_from(&mut self, range: RingRange, after: Option<&RecordKey>) -> WriterScan<'_> {
        self.forget_released();
        self.overlaid(Box::new(self.store.scan_headers(range, after)), range, after)
    }

    /// Like [`Writer::scan_from`], and includes [removed](RecordHeader::REMOVED) keys. For one
    /// database, it may omit the records of the others, and the lengths of the values.
    pub fn scan_scope(
        &mut self,
        scope: Scope,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> WriterScan<'_> {
        self.forget_released();
        self.overlaid(self.store.scan_scope(scope, range, after), range, after)
    }

    fn overlaid<'a>(
        &'a self,
        committed: HeaderScan<'a>,
        range: RingRange,
        after: Option<&RecordKey>,
    ) -> WriterScan<'a> {
        let pending = key_range(range, after).map(|range| self.overlay.range(range));
        let pending = pending.unwrap_or_default().peekable();
        WriterScan {
            committed: committed.peekable(),
            pending,
            flushes: &self.flushes,
            depends_on: self.flushes_batch,
        }
    }

    /// Unless an unreleased batch writes to `range`, returns the batch on which a scan of its
    /// committed records would depend.
    pub fn committed_view(&mut self, range: RingRange) -> Option<BatchNo> {
        self.forget_released();
        let mut pending = self.overlay.range(key_range(range, None)?);
        pending.next().is_none().then_some(self.flushes_batch)
    }

    /// Returns the number of the open batch.
    #[inline]
    pub const fn open_batch(&self) -> BatchNo {
        self.open_batch_no
    }

    /// Returns the newest non-empty batch, or 0 if nothing has been written.
    #[inline]
    pub fn last_batch(&self) -> BatchNo {
        if self.is_open_batch_empty() { self.open_batch_no - 1 } else { self.open_batch_no }
    }

    /// Submits the open batch and returns its number, or `None` if it is empty. Call it after each
    /// round of commands. If the batch can be committed inline, it is released before this returns.
    pub fn seal(&mut self, blocking: BlockingLimit) -> Option<BatchNo> {
        if self.is_open_batch_empty() {
            return None;
        }
        invariant!(
            self.ops.iter().enumerate().all(|(index, op)| {
                let pending = self.overlay.get(op.key());
                pending.is_some_and(|it| (it.batch, it.index) == (self.open_batch_no, index))
            }),
            "a batch has one write for each key, and reads see it"
        );
        let receipts = self.seal_slots();
        let receipt_bytes: usize = receipts.iter().flat_map(|it| &**it).map(Change::n_bytes).sum();
        self.n_pending_bytes += receipt_bytes;
        let n_bytes = self.ops.iter().map(Op::n_bytes).sum::<usize>() + receipt_bytes;
        let ops = Arc::new(std::mem::take(&mut self.ops));
        let no = self.open_batch_no;
        if self.flushes_batch == no {
            self.meta.insert(0, (MetaKey::Flushes, self.flushes.encode()));
        }
        let meta = (!self.meta.is_empty()).then(|| std::mem::take(&mut self.meta).into());
        let batch = SealedBatch { no, ops, meta, receipts, n_bytes };
        self.open_batch_no += 1;
        self.sealed.push_back(batch.clone());
        self.store.0.pipeline.submit(batch, blocking);
        self.forget_released();
        Some(no)
    }

    fn seal_slots(&mut self) -> Option<Arc<[Change]>> {
        // What is left of the disk is for deletions.
        if self.receipts.has_pending() && self.store.is_disk_exhausted() {
            self.receipts.suspend();
        }
        let receipts = self.receipts.seal().into_iter().map(|it| slot_change(RECEIPTS_PREFIX, it));
        let votes = self.votes.seal().into_iter().map(|it| slot_change(VOTES_PREFIX, it));
        (receipts.len() + votes.len() > 0).then(|| receipts.chain(votes).collect())
    }

    /// Returns the memory used by unreleased writes and their receipts. The caller must limit it
    /// with backpressure.
    #[inline]
    pub fn pending_bytes(&mut self) -> usize {
        self.forget_released();
        self.n_pending_bytes + self.receipts.long_reply_bytes()
    }

    /// Drops released batches from the overlay, since the engine now serves their writes.
    #[inline]
    fn forget_released(&mut self) {
        if self.sealed.is_empty() {
            return;
        }
        let released = self.store.released();
        while self.sealed.front().is_some_and(|batch| batch.no <= released) {
            let Some(batch) = self.sealed.pop_front() else { return };
            self.n_pending_bytes -= batch.n_bytes;
            if self.sealed.is_empty() && self.ops.is_empty() {
                invariant!(self.n_pending_bytes == 0, "each write is charged until it is released");
                invariant!(
                    self.overlay.values().all(|pending| pending.batch <= released),
                    "reads see a write in the overlay until the engine has it"
                );
                self.overlay.clear();
                return;
            }
            for op in batch.ops.iter() {
                if self.overlay.get(op.key()).is_some_and(|pending| pending.batch == batch.no) {
                    self.overlay.remove(op.key());
                }
            }
        }
    }
}

/// The iterator of [`Writer::scan_from`], which merges committed records with pending writes.
pub struct WriterScan<'a> {
    committed: Peekable<HeaderScan<'a>>,
    flushes: &'a Flushes,
    pending: Peekable<btree_map::Range<'a, RecordKey, Pending>>,
    depends_on: BatchNo,
}

impl WriterScan<'_> {
    /// Returns the newest batch that the results so far depend on, including through removals.
    pub const fn depends_on(&self) -> BatchNo {
        self.depends_on
    }
}

impl Iterator for WriterScan<'_> {
    type Item = Result<(RecordKey, ScannedHeader), StoreError>;

    fn next(&mut self) -> Option<Self::Item> {
        let mut entry = next_overlaid(&mut self.committed, &mut self.pending, |pending| {
            self.depends_on = self.depends_on.max(pending.batch);
            pending.written.clone()
        })?;
        if let Ok((key, header)) = &mut entry
            && self.flushes.hides_header(key, header.as_ref().ok().copied())
        {
            *header = Ok(RecordHeader::FLUSHED);
        }
        Some(entry)
    }
}

/// Returns the next entry of a scan in which `writes` override `records`.
pub fn next_overlaid<W>(
    records: &mut Peekable<impl Iterator<Item = Result<(RecordKey, ScannedHeader), StoreError>>>,
    writes: &mut Peekable<btree_map::Range<'_, RecordKey, W>>,
    mut effect_of: impl FnMut(&W) -> Written,
) -> Option<Result<(RecordKey, ScannedHeader), StoreError>> {
    loop {
        let Some((written_key, _)) = writes.peek() else { return records.next() };
        match records.peek() {
            Some(Err(_)) => return records.next(),
            Some(Ok((key, _))) if key < *written_key => return records.next(),
            Some(Ok((key, _))) if key == *written_key => {
                records.next();
            }
            Some(Ok(_)) | None => {}
        }
        let (key, write) = writes.next()?;
        if let Some(header) = effect_of(write).header().transpose() {
            return Some(Ok((key.clone(), header.map_err(StoreError::from))));
        }
    }
}
