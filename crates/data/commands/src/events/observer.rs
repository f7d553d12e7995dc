//! Pure. A keyspace that passes everything on, and lists what a command does to clients' keys.

use bytes::Bytes;
use handoff::Version;
use resp::redis::{DATABASES, EventClasses, KeyEvent};
use ring::PageRange;
use store::{RecordHeader, RecordKey, StoreError};

use crate::{CommandError, Entry, KeyAccess, Keyspace, Value};

/// A write, without its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Effect {
    Put { has_expiry: bool },
    SetExpiry(Option<u64>),
    Remove,
}

pub(super) struct Observer<'a> {
    inner: &'a mut dyn Keyspace,
    /// The writes, in order.
    pub(super) effects: Vec<(RecordKey, Effect)>,
    /// The keys that were looked up and not found.
    pub(super) misses: Vec<RecordKey>,
    /// The events that the command has emitted itself, because its writes do not reveal them.
    pub(super) events: Vec<KeyEvent>,
}

impl<'a> Observer<'a> {
    pub(super) const fn new(inner: &'a mut dyn Keyspace) -> Self {
        Self { inner, effects: Vec::new(), misses: Vec::new(), events: Vec::new() }
    }

    fn note_effect(&mut self, key: &RecordKey, effect: Effect) {
        if key.database().is_some_and(|database| database < DATABASES) {
            self.effects.push((key.clone(), effect));
        }
    }

    fn note_lookup<T>(&mut self, key: &RecordKey, found: Option<T>) -> Option<T> {
        if found.is_none() && self.misses.last() != Some(key) {
            self.misses.push(key.clone());
        }
        found
    }
}

impl Keyspace for Observer<'_> {
    fn get(&mut self, key: &RecordKey) -> Result<Option<Entry>, CommandError> {
        self.inner.get(key).map(|found| self.note_lookup(key, found))
    }

    fn header(&mut self, key: &RecordKey) -> Result<Option<RecordHeader>, CommandError> {
        self.inner.header(key).map(|found| self.note_lookup(key, found))
    }

    fn put(&mut self, key: &RecordKey, value: Value, expiry_ms: Option<u64>) -> Version {
        self.note_effect(key, Effect::Put { has_expiry: expiry_ms.is_some() });
        self.inner.put(key, value, expiry_ms)
    }

    fn set_expiry(
        &mut self,
        key: &RecordKey,
        header: RecordHeader,
        expiry_ms: Option<u64>,
    ) -> Result<(), StoreError> {
        self.note_effect(key, Effect::SetExpiry(expiry_ms));
        self.inner.set_expiry(key, header, expiry_ms)
    }

    fn remove(&mut self, key: &RecordKey) {
        self.note_effect(key, Effect::Remove);
        self.inner.remove(key);
    }

    fn emit(&mut self, event: KeyEvent) {
        self.events.push(event);
    }

    fn notified_classes(&self) -> EventClasses {
        self.inner.notified_classes()
    }

    fn watch(&mut self, key: &RecordKey) -> Result<i64, CommandError> {
        self.inner.watch(key)
    }

    fn page(&mut self, key: &RecordKey) -> Result<Option<Bytes>, CommandError> {
        self.inner.page(key)
    }

    fn can_spill(&self) -> bool {
        self.inner.can_spill()
    }

    fn max_buffer_bytes(&self) -> usize {
        self.inner.max_buffer_bytes()
    }

    fn spill(&mut self, range: PageRange, pages: Vec<(u64, Bytes)>) -> Result<(), CommandError> {
        self.inner.spill(range, pages)
    }

    fn forget_pages(&mut self, key: &RecordKey) {
        self.inner.forget_pages(key);
    }

    fn is_listing_reads(&self) -> bool {
        self.inner.is_listing_reads()
    }

    fn list_read(&mut self, key: RecordKey) {
        self.inner.list_read(key);
    }

    fn check_time(&mut self) -> Result<(), CommandError> {
        self.inner.check_time()
    }

    fn new_generation(&mut self) -> u64 {
        self.inner.new_generation()
    }

    fn access(&self, key: &RecordKey) -> Option<KeyAccess> {
        self.inner.access(key)
    }

    fn random(&mut self) -> u64 {
        self.inner.random()
    }

    fn now_ms(&self) -> u64 {
        self.inner.now_ms()
    }

    fn ttl_base_ms(&mut self) -> u64 {
        self.inner.ttl_base_ms()
    }
}
