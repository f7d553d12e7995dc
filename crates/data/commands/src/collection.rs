//! Pure. Stores a list, set, sorted set, stream, large hash or paged string as a [`Tree`] (ADR 30).
//!
//! A command opens a [`Collection`], works on it, and saves it. Nothing that a key reaches is
//! written before that, so a command that fails halfway has changed nothing. A command that changes
//! two collections does all the work on both before it saves the first.
//!
//! Changed pages that outgrow their buffer are *spilled*: they are written early, under new
//! numbers.

mod batch;
mod build;
mod chunks;
mod combine;
mod garbage;
mod head;
mod members;
mod relocate;
mod sorted;
mod work;

use std::ops::{ControlFlow, Range};

use btree::{PageNo, PageSource, Tree};
use bytes::Bytes;
use ring::PageRange;
use store::{Kind, OWNER_EXPIRY_MS, OWNER_PAGE, RecordKey};

use super::{CommandError, Context, Entry, Keyspace, Value};

pub(crate) use batch::Batch;
pub use btree::{Builder, Direction, Found};
pub(crate) use build::{Loader, Sorter};
pub(crate) use chunks::{PagedString, Patch, read_whole};
pub(crate) use combine::{Cursor, Occurrence, Operation, combine, count_shared};
pub use garbage::{collect_list, nominate, preview_list};
pub use head::{Head, PageExtent};
pub(crate) use members::{ScanOptions, scan_cursor, scan_reply};
pub use members::{member_key, member_of, random_ranks};
pub use relocate::{
    MAX_COPIED_BYTES, Part, append_part, copy, flatten, read_part, relocate, store_flat,
};
pub(crate) use sorted::is_worth_sorting;
pub use work::{MAX_BYTES_READ, MAX_ELEMENTS, MAX_LOOKUPS, Work};

/// A collection that a command is working on. Reads and insertions count towards the command's
/// [`Work`], and fail at the limits of that. Removals do not. Any of them fails if a page cannot be
/// read or spilled.
#[derive(Debug)]
pub struct Collection {
    key: RecordKey,
    kind: Kind,
    expiry_ms: Option<u64>,
    head: Head,
    exists: bool,
    has_owner_page: bool,
    is_changed: bool,
}

/// The pages of one collection.
struct Pages<'a> {
    keyspace: &'a mut dyn Keyspace,
    range: PageRange,
}

impl PageSource for Pages<'_> {
    type Error = CommandError;

    fn page(&mut self, number: PageNo) -> Result<Option<Bytes>, CommandError> {
        self.keyspace.page(&RecordKey::page(self.range, number))
    }
}

impl Collection {
    /// Opens the collection at `key`, which is empty if the key is missing. Fails if the key holds
    /// another kind of value.
    pub fn open(ctx: &mut Context<'_>, key: &RecordKey, kind: Kind) -> Result<Self, CommandError> {
        match ctx.keyspace.get(key)? {
            Some(entry) if entry.kind == kind => {
                ctx.work.hold_head(entry.value.len())?;
                Self::of(key, &entry)
            }
            Some(_) => Err(CommandError::WrongType),
            None => Ok(Self { is_changed: false, ..Self::new(key, kind, Builder::default()) }),
        }
    }

    /// Opens the collection whose head has already been read.
    pub fn of(key: &RecordKey, entry: &Entry) -> Result<Self, CommandError> {
        let Entry { kind, expiry_ms, .. } = *entry;
        let head = Head::decode(&entry.value)?;
        let has_owner_page = head.generation != 0;
        Ok(Self {
            key: key.clone(),
            kind,
            expiry_ms,
            head,
            exists: true,
            has_owner_page,
            is_changed: false,
        })
    }

    /// Creates a collection without a TTL. Saving it replaces whatever `key` holds.
    pub fn new(key: &RecordKey, kind: Kind, entries: Builder) -> Self {
        let head = Head { generation: 0, metadata: Bytes::new(), tree: entries.finish() };
        Self {
            key: key.clone(),
            kind,
            expiry_ms: None,
            head,
            exists: false,
            has_owner_page: false,
            is_changed: true,
        }
    }

    /// Takes over the entries of a new collection with the same key. The old pages become garbage.
    pub(crate) fn replace_entries(&mut self, new: Self) {
        *self = Self { expiry_ms: self.expiry_ms, exists: self.exists, ..new };
    }

    pub(crate) const fn key(&self) -> &RecordKey {
        &self.key
    }

    pub(crate) const fn kind(&self) -> Kind {
        self.kind
    }

    /// Changes the kind. The caller must bring the entries into its layout.
    pub(crate) const fn set_kind(&mut self, kind: Kind) {
        self.kind = kind;
        self.is_changed = true;
    }

    /// Whether saving would write anything.
    pub(crate) const fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Whether the key existed when it was opened. Only a stream or a string can be empty then.
    pub const fn exists(&self) -> bool {
        self.exists
    }

    /// The number of entries in the tree.
    pub const fn len(&self) -> u64 {
        self.head.tree.len()
    }

    /// Whether the tree has no entries.
    pub const fn is_empty(&self) -> bool {
        self.head.tree.is_empty()
    }

    /// See [`Head::metadata`].
    pub const fn metadata(&self) -> &Bytes {
        &self.head.metadata
    }

    /// Replaces the metadata, which is rewritten with every change and must therefore be short.
    pub fn set_metadata(&mut self, metadata: Bytes) {
        self.is_changed |= self.head.metadata != metadata;
        self.head.metadata = metadata;
    }

    /// Sets the expiry time, in Unix milliseconds.
    pub const fn set_expiry(&mut self, expiry_ms: Option<u64>) {
        (self.expiry_ms, self.is_changed) = (expiry_ms, true);
    }

    /// Returns the rank of a key, and its value if it is present.
    pub fn find(&self, ctx: &mut Context<'_>, key: &[u8]) -> Result<Found, CommandError> {
        ctx.count_lookup()?;
        let found = self.head.tree.find(&mut self.pages(ctx.keyspace), key)?;
        ctx.work.read(0, found.value.as_ref().map_or(0, Bytes::len))?;
        Ok(found)
    }

    /// Returns the value of a key.
    pub fn get(&self, ctx: &mut Context<'_>, key: &[u8]) -> Result<Option<Bytes>, CommandError> {
        ctx.count_lookup()?;
        let value = or_absent(self.head.tree.get(&mut self.pages(ctx.keyspace), key))?;
        ctx.work.read(0, value.as_ref().map_or(0, Bytes::len))?;
        Ok(value.map(|value| ctx.work.keep(value)))
    }

    /// Calls `visit` with the key and the value of each entry in `ranks`, until it breaks. Ranks
    /// beyond the end are ignored.
    pub fn visit(
        &self,
        ctx: &mut Context<'_>,
        ranks: Range<u64>,
        direction: Direction,
        mut visit: impl FnMut(Bytes, Bytes) -> Result<ControlFlow<()>, CommandError>,
    ) -> Result<(), CommandError> {
        ctx.count_lookup()?;
        let Context { keyspace, work, .. } = ctx;
        let is_lookup = ranks.end.saturating_sub(ranks.start) == 1;
        self.head.tree.visit(&mut self.pages(*keyspace), ranks, direction, |key, value| {
            work.read(1, key.len() + value.len())?;
            if is_lookup { visit(work.keep(key), work.keep(value)) } else { visit(key, value) }
        })
    }

    /// Like [`Self::visit`], but does not count as [`Work`]. The caller must limit what it keeps.
    pub(crate) fn walk(
        &self,
        ctx: &mut Context<'_>,
        ranks: Range<u64>,
        direction: Direction,
        mut visit: impl FnMut(Bytes, Bytes) -> ControlFlow<()>,
    ) -> Result<(), CommandError> {
        let pages = &mut self.pages(ctx.keyspace);
        self.head.tree.visit(pages, ranks, direction, |key, value| Ok(visit(key, value)))
    }

    /// Collects the result of `convert` for the key and the value of each entry in `ranks`. Fails
    /// at once if there are too many.
    pub fn read<T>(
        &self,
        ctx: &mut Context<'_>,
        ranks: Range<u64>,
        direction: Direction,
        mut convert: impl FnMut(Bytes, Bytes) -> Result<T, CommandError>,
    ) -> Result<Vec<T>, CommandError> {
        let n_entries = ranks.end.min(self.len()).saturating_sub(ranks.start);
        let mut all = Vec::with_capacity(ctx.work.reserve(n_entries)?);
        let visited = self.visit(ctx, ranks.clone(), direction, |key, value| {
            all.push(convert(key, value)?);
            Ok(ControlFlow::Continue(()))
        });
        if visited.is_err() && ctx.keyspace.is_listing_reads() {
            self.list_reads(ctx.keyspace, ranks)?;
        }
        visited.map(|()| all)
    }

    /// Announces the pages that hold `ranks`. Otherwise each rehearsal would find only one more.
    #[cold]
    pub(crate) fn list_reads(
        &self,
        keyspace: &mut dyn Keyspace,
        ranks: Range<u64>,
    ) -> Result<(), CommandError> {
        let mut pages = self.pages(keyspace);
        for number in self.head.tree.leaves(&mut pages, ranks)? {
            if !pages.keyspace.is_listing_reads() {
                break;
            }
            pages.keyspace.list_read(RecordKey::page(pages.range, number));
        }
        Ok(())
    }

    /// Sets the value of a key, and returns the previous one. Even if the two are equal, saving
    /// gives the collection a new version.
    pub fn insert(
        &mut self,
        ctx: &mut Context<'_>,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Bytes>, CommandError> {
        ctx.work.look_up(1)?;
        self.update(ctx, |tree, pages| or_absent(tree.insert(pages, key, value)))
    }

    /// Removes a key, and returns its value.
    pub fn remove(
        &mut self,
        ctx: &mut Context<'_>,
        key: &[u8],
    ) -> Result<Option<Bytes>, CommandError> {
        let was_changed = self.is_changed;
        let previous = self.update(ctx, |tree, pages| or_absent(tree.remove(pages, key)))?;
        self.is_changed = was_changed || previous.is_some();
        Ok(previous)
    }

    /// Inserts list elements before `rank`, or at the end if that is the length.
    pub fn insert_at(
        &mut self,
        ctx: &mut Context<'_>,
        rank: u64,
        values: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<(), CommandError> {
        ctx.work.look_up(1)?;
        self.update(ctx, |tree, pages| tree.insert_at(pages, rank, values))
    }

    /// Replaces the value at `rank`, which must be less than the length.
    pub fn set_at(
        &mut self,
        ctx: &mut Context<'_>,
        rank: u64,
        value: &[u8],
    ) -> Result<(), CommandError> {
        ctx.work.look_up(1)?;
        self.update(ctx, |tree, pages| tree.set_at(pages, rank, value))
    }

    /// Removes the entries in `ranks`, at a cost that hardly depends on their number.
    pub fn remove_range(
        &mut self,
        ctx: &mut Context<'_>,
        ranks: Range<u64>,
    ) -> Result<(), CommandError> {
        if ranks.start >= ranks.end.min(self.len()) {
            return Ok(());
        }
        self.update(ctx, |tree, pages| tree.remove_range(pages, ranks))
    }

    /// Removes the entries in `ranks` whose key and value fail `keep`. The ranks must exist.
    pub(crate) fn retain(
        &mut self,
        ctx: &mut Context<'_>,
        mut ranks: Range<u64>,
        keep: impl Fn(&[u8], &[u8]) -> bool,
    ) -> Result<(), CommandError> {
        while !ranks.is_empty() {
            ranks = self.update(ctx, |tree, pages| tree.retain_in_leaf(pages, ranks, &keep))?;
        }
        Ok(())
    }

    fn update<T>(
        &mut self,
        ctx: &mut Context<'_>,
        update: impl FnOnce(&mut Tree, &mut Pages<'_>) -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        ctx.keyspace.check_time()?;
        if self.head.tree.n_changed_bytes() > ctx.keyspace.max_buffer_bytes() {
            self.spill(ctx.keyspace)?;
        }
        self.is_changed = true;
        let mut pages = self.pages(ctx.keyspace);
        update(&mut self.head.tree, &mut pages)
    }

    /// Writes the changed pages that the stored head does not reach, to free their memory.
    #[cold]
    fn spill(&mut self, keyspace: &mut dyn Keyspace) -> Result<(), CommandError> {
        let pages = self.head.tree.spill();
        if pages.is_empty() {
            return Ok(());
        }
        if self.head.generation == 0 {
            self.head.generation = keyspace.new_generation();
        }
        keyspace.spill(PageRange::new(self.key.point(), self.head.generation), pages)
    }

    fn pages<'a>(&self, keyspace: &'a mut dyn Keyspace) -> Pages<'a> {
        Pages { keyspace, range: PageRange::new(self.key.point(), self.head.generation) }
    }

    /// Writes the changes, if there are any. An empty collection is deleted, but not a stream or a
    /// string. Fails, before writing anything, only if the cluster cannot store collections yet.
    pub fn save(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        if self.is_changed { self.write(ctx.keyspace).map(drop) } else { Ok(()) }
    }

    /// Saves the result of a command such as SUNIONSTORE.
    pub(crate) fn save_result(self, ctx: &mut Context<'_>) -> Result<(), CommandError> {
        // Deleting a missing key would abort the transactions that watch it.
        if ctx.replaced_version(&self.key)?.is_some() || !self.is_empty() {
            self.save(ctx)
        } else {
            Ok(())
        }
    }

    /// Like [`Self::save`], but also moves the collection to `target`, which must be in its slot.
    pub(crate) fn save_as(
        mut self,
        ctx: &mut Context<'_>,
        target: &RecordKey,
    ) -> Result<(), CommandError> {
        let source = std::mem::replace(&mut self.key, target.clone());
        let pages = self.write(ctx.keyspace)?;
        if source != *target {
            if let Some(range) = pages {
                put_owner_page(ctx.keyspace, range, target);
            }
            ctx.keyspace.remove(&source);
        }
        Ok(())
    }

    /// Returns the range of the collection's pages, if it has any.
    fn write(self, keyspace: &mut dyn Keyspace) -> Result<Option<PageRange>, CommandError> {
        let Self { key, kind, expiry_ms, mut head, has_owner_page, .. } = self;
        let is_deleted = head.tree.is_empty() && !matches!(kind, Kind::Stream | Kind::PagedString);
        head.tree.split_root()?;
        let has_pages = head.tree.has_pages();
        let is_new = has_pages && head.generation == 0;
        let generation = if is_new { keyspace.new_generation() } else { head.generation };
        head.generation = if has_pages { generation } else { 0 };
        let range = PageRange::new(key.point(), generation);
        match (has_owner_page, has_pages) {
            (false, true) => put_owner_page(keyspace, range, &key),
            (true, false) => {
                keyspace.remove(&RecordKey::page(range, OWNER_PAGE));
                keyspace.forget_pages(&key);
            }
            _ => {}
        }
        if is_deleted {
            keyspace.remove(&key);
        } else {
            keyspace.put(&key, Value { kind, bytes: head.encode() }, expiry_ms);
        }
        if generation == 0 {
            return Ok(None);
        }
        for list in head.tree.take_garbage() {
            garbage::put_list(keyspace, range, list);
        }
        for (number, page) in head.tree.into_changes() {
            let key = RecordKey::page(range, number);
            match page {
                Some(page) => drop(keyspace.put(&key, page.into(), None)),
                None => keyspace.remove(&key),
            }
        }
        Ok(has_pages.then_some(range))
    }
}

/// Lets a command go on to its other elements if the page of one has yet to be fetched. Its results
/// are discarded anyway, and one run then finds the pages of all of them.
#[inline]
fn or_absent(found: Result<Option<Bytes>, CommandError>) -> Result<Option<Bytes>, CommandError> {
    if let Err(CommandError::Interrupted) = found { Ok(None) } else { found }
}

fn put_owner_page(keyspace: &mut dyn Keyspace, range: PageRange, owner: &RecordKey) {
    let page = RecordKey::page(range, OWNER_PAGE);
    keyspace.put(&page, owner.as_bytes().clone().into(), Some(OWNER_EXPIRY_MS));
}

/// Converts the inclusive indexes of a command such as LRANGE into ranks. Negative indexes count
/// from the end.
pub fn ranks_between(start: i64, end: i64, len: u64) -> Range<u64> {
    let resolve = |index: i64, offset: i128| {
        let base = if index < 0 { i128::from(len) } else { 0 };
        u64::try_from(base + i128::from(index) + offset).unwrap_or(0).min(len)
    };
    let start = resolve(start, 0);
    start..resolve(end, 1).max(start)
}
