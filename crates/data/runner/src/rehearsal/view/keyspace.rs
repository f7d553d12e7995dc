//! Shell. A run as the commands see it.

use btree::PAGE_BYTES;
use bytes::Bytes;
use commands::{CommandError, Entry, Growth, KeyAccess, Keyspace, Value, notify};
use resp::redis::{EventClasses, KeyEvent};
use ring::PageRange;
use store::{FieldExpiry, Kind, RecordHeader, RecordKey, StoreError};
use transactions::{Extent, Fetched, PubSubCommand, Write};

use super::{Lookup, NO_VERSION, RequestView, Sight};
use crate::limits::{DISK_FULL, too_many_writes};

/// Stands for the version of a staged write, which its shard has yet to assign.
const UNASSIGNED: u64 = u64::MAX;
/// The time limit is checked once in this many lookups.
const LOOKUPS_PER_TIME_CHECK: usize = 64;
/// The most pages that a run lists for one round, because it cannot know their sizes.
const MAX_LISTED_PAGES: usize = 16_384;

impl RequestView<'_> {
    /// Returns a live record's header, and its value if that was asked for. If less than `extent`
    /// can be known, guesses that the key is missing.
    fn look_up(
        &mut self,
        key: &RecordKey,
        extent: Extent,
    ) -> Result<Option<(RecordHeader, Option<Bytes>)>, CommandError> {
        self.count_lookup()?;
        while self.command.sight != Sight::Nothing {
            match self.find(key, extent) {
                Lookup::Missing => break,
                Lookup::Damaged(text) => return Err(damaged(&mut self.command.damage, &text)),
                Lookup::Found(header, value) => {
                    let has_expired = self.remove_if_expired(key, header, value.as_ref());
                    return Ok((!has_expired).then_some((header, value)));
                }
                Lookup::Unknown(extent, value_bytes) => {
                    if !self.miss(|misses| misses.add_key(key, extent, value_bytes))? {
                        break;
                    }
                }
            }
        }
        let fits = self.misses.n_bytes <= self.budget.max_fetched_bytes;
        if fits { Ok(None) } else { Err(CommandError::Interrupted) }
    }

    pub(super) fn find(&self, key: &RecordKey, extent: Extent) -> Lookup {
        let new_expiry = match self.staging.get(key) {
            Some(Write::Remove) => return Lookup::Missing,
            Some(Write::Put { value: Value { kind, bytes }, expiry_ms, .. }) => {
                let header = RecordHeader {
                    version: UNASSIGNED,
                    expiry_ms: *expiry_ms,
                    kind: *kind,
                    value_bytes: bytes.len(),
                    is_tombstone: false,
                };
                return Lookup::Found(header, Some(bytes.clone()));
            }
            Some(Write::SetExpiry(expiry_ms)) => Some(*expiry_ms),
            None => None,
        };
        let updated = |header| match new_expiry {
            Some(expiry_ms) => RecordHeader { version: UNASSIGNED, expiry_ms, ..header },
            None => header,
        };
        match self.copies.records.get(key).map(|copied| &copied.record) {
            Some(Fetched::Missing) => Lookup::Missing,
            Some(Fetched::Whole(entry)) => {
                Lookup::Found(updated(entry.header()), Some(entry.value.clone()))
            }
            // Only the value tells whether all fields have expired.
            Some(Fetched::Header(header))
                if extent == Extent::Whole || header.kind == Kind::ExpiringHash =>
            {
                Lookup::Unknown(Extent::Whole, Some(header.value_bytes))
            }
            Some(Fetched::Header(header)) => Lookup::Found(updated(*header), None),
            Some(Fetched::Damaged(text)) => Lookup::Damaged(text.clone()),
            Some(Fetched::Unread) => Lookup::Unknown(extent, Some(0)),
            None => Lookup::Unknown(extent, None),
        }
    }

    /// Judges a record by the run's time. As on a shard, an expired key is removed, so that it
    /// cannot reappear. A read cannot do that, but the key's expiry revokes its lock.
    fn remove_if_expired(
        &mut self,
        key: &RecordKey,
        header: RecordHeader,
        value: Option<&Bytes>,
    ) -> bool {
        self.use_clock_of(key);
        let fields = value.and_then(|value| FieldExpiry::of(key, header.kind, value));
        let events: &[_] = if header.expiry_ms.is_some_and(|ms| self.has_passed(ms)) {
            &[(EventClasses::EXPIRED, "expired")]
        } else if fields.is_some_and(|fields| self.have_all_expired(fields)) {
            &[(EventClasses::HASH, "hexpired"), (EventClasses::GENERIC, "del")]
        } else {
            return false;
        };
        if self.copies.may_write {
            // Even the client that finds the key expired must hear of it.
            self.stage_from(0, key, Write::Remove);
            events.iter().for_each(|event| notify(self, *event, key));
        }
        true
    }

    fn have_all_expired(&mut self, fields: FieldExpiry) -> bool {
        if self.has_passed(fields.first_ms) {
            // The head does not tell when the other fields expire, which may be at any moment.
            self.has_passed(self.now_ms);
            self.has_passed(self.now_ms + 1);
        }
        self.has_passed(fields.last_ms)
    }

    /// Compares an expiry time with the run's, and notes that the result depends on the answer.
    fn has_passed(&mut self, expiry_ms: u64) -> bool {
        let micros = expiry_ms.saturating_mul(1_000);
        let has_passed = expiry_ms <= self.now_ms;
        if has_passed {
            self.copies.clock.reveal(micros);
        } else {
            self.time.depend_on(micros);
        }
        has_passed
    }

    fn count_lookup(&mut self) -> Result<(), CommandError> {
        self.command.n_lookups += 1;
        let is_due = self.command.n_lookups.is_multiple_of(LOOKUPS_PER_TIME_CHECK);
        if is_due { self.check_time() } else { Ok(()) }
    }

    fn stage(&mut self, key: &RecordKey, write: Write) {
        self.stage_from(self.request.context().origin(), key, write);
    }

    fn stage_from(&mut self, origin: u64, key: &RecordKey, write: Write) {
        if self.command.sight != Sight::Everything {
            return;
        }
        if key.as_page().is_some() {
            // The head has the lock, and needs the same room on the same disk.
            return self.staging.write(key, write, Growth::None, 0);
        }
        let growth = if write == Write::Remove { Growth::None } else { self.command.growth };
        let request = self.request;
        if let Some(refusal) = request.refusal(key, growth) {
            self.command.refusal = Some(refusal);
        }
        let copied = self.copies.records.get(key);
        if let Some(copied) = copied.filter(|copied| copied.is_exclusive) {
            if growth > copied.max_growth {
                self.command.refusal = Some(DISK_FULL);
            }
        } else {
            self.misses.add_key(key, Extent::Nothing, copied.map(|_| 0));
            self.misses.written.insert(key.point());
        }
        self.staging.write(key, write, growth, origin);
    }
}

impl Keyspace for RequestView<'_> {
    fn get(&mut self, key: &RecordKey) -> Result<Option<Entry>, CommandError> {
        Ok(self.look_up(key, Extent::Whole)?.and_then(|(header, value)| {
            let RecordHeader { kind, expiry_ms, version, .. } = header;
            Some(Entry { kind, value: value?, expiry_ms, version })
        }))
    }

    fn header(&mut self, key: &RecordKey) -> Result<Option<RecordHeader>, CommandError> {
        Ok(self.look_up(key, Extent::Header)?.map(|(header, _)| header))
    }

    fn watch(&mut self, _: &RecordKey) -> Result<i64, CommandError> {
        Err(CommandError::limit(NO_VERSION))
    }

    fn put(&mut self, key: &RecordKey, value: Value, expiry_ms: Option<u64>) -> u64 {
        self.stage(key, Write::Put { value, expiry_ms, change: self.command.change });
        UNASSIGNED
    }

    fn set_expiry(
        &mut self,
        key: &RecordKey,
        _: RecordHeader,
        expiry_ms: Option<u64>,
    ) -> Result<(), StoreError> {
        self.stage(key, Write::SetExpiry(expiry_ms));
        Ok(())
    }

    fn remove(&mut self, key: &RecordKey) {
        // A loop that deletes its own writes earns no time.
        if self.staging.get(key).is_none() {
            self.time_limit.extend_for_deletion();
        }
        self.stage(key, Write::Remove);
    }

    fn page(&mut self, key: &RecordKey) -> Result<Option<Bytes>, CommandError> {
        self.count_lookup()?;
        match self.staging.get(key) {
            Some(Write::Put { value, .. }) => return Ok(Some(value.bytes.clone())),
            Some(_) => return Ok(None),
            None => {}
        }
        let Some((range, number)) = key.as_page() else { return Ok(None) };
        while let Some(tree) = self.copies.trees.get_mut(&range) {
            tree.used.insert(number);
            let n_bytes = match tree.get(number) {
                Some(Fetched::Whole(entry)) => return Ok(Some(entry.value.clone())),
                Some(Fetched::Damaged(text)) => {
                    return Err(damaged(&mut self.command.damage, text));
                }
                Some(_) => break,
                None => tree.page_bytes(number).unwrap_or(PAGE_BYTES),
            };
            if !self.miss(|misses| misses.add_page(range, number, n_bytes))? {
                self.command.sight = Sight::Partial;
                return Err(CommandError::Interrupted);
            }
        }
        Ok(None)
    }

    fn max_buffer_bytes(&self) -> usize {
        self.max_written_bytes()
    }

    /// A router has nowhere to put pages before the commit.
    fn spill(&mut self, _: PageRange, _: Vec<(u64, Bytes)>) -> Result<(), CommandError> {
        Err(too_many_writes(self.max_written_bytes()))
    }

    /// The shard nominates pages when it applies the writes.
    fn forget_pages(&mut self, _: &RecordKey) {}

    fn is_listing_reads(&self) -> bool {
        self.command.sight == Sight::Partial && self.misses.pages.len() < MAX_LISTED_PAGES
    }

    fn list_read(&mut self, key: RecordKey) {
        let _ = self.page(&key);
    }

    fn check_time(&mut self) -> Result<(), CommandError> {
        self.time_limit.check_with(|| self.supervisor.check_client(self.request.context().client))
    }

    fn new_generation(&mut self) -> u64 {
        self.staging.new_generation()
    }

    fn access(&self, _: &RecordKey) -> Option<KeyAccess> {
        None
    }

    /// Shards report the misses when they fetch the keys, so that a read needs no commit.
    fn notified_classes(&self) -> EventClasses {
        self.copies.notified_classes.without(EventClasses::KEY_MISS)
    }

    fn emit(&mut self, event: KeyEvent) {
        if self.command.sight == Sight::Everything {
            let context = *self.request.context();
            self.staging.publish(PubSubCommand { context, command: event.to_command() });
        }
    }

    fn random(&mut self) -> u64 {
        self.random.next_u64()
    }

    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn ttl_base_ms(&mut self) -> u64 {
        self.now_ms
    }
}

/// Keeps a shard's text in `damage`, and returns an error that commands recognize as damage.
fn damaged(damage: &mut Option<Bytes>, text: &Bytes) -> CommandError {
    *damage = Some(text.clone());
    StoreError::Corrupt(String::new()).into()
}
