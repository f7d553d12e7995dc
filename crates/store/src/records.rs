//! Shell. Reads and writes records, whose heads may be stored apart from their values.
//!
//! A change of expiry gives a record a new head, which is its version and expiry, and leaves its
//! value as it is. Where that is large, only the new head is written, under the same key in
//! [`Table::Heads`], and overrides the head in front of the value. The commit that replaces or
//! removes the record removes it as well.

use std::collections::HashSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use engine::{Change, Engine, Scan, Table};

use super::record::RecordHead;
use super::sweep::index_entry;
use super::{Op, StoreError};

/// Values from this length on are not written again when their heads change. Smaller ones are, so
/// that reading them takes one lookup. Part of the store's format: it may be lowered, but not
/// raised.
pub(super) const LARGE_VALUE_BYTES: usize = 256;

/// See the module.
pub(crate) struct Records {
    engine: Arc<dyn Engine>,
    /// Whether [`Table::Heads`] may hold anything; else nobody looks there.
    has_heads: AtomicBool,
}

impl Records {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Self {
        let has_heads = engine.scan(Table::Heads, Bound::Unbounded, Bound::Unbounded).next();
        Self { has_heads: AtomicBool::new(has_heads.is_some()), engine }
    }

    /// The encoded record.
    #[inline]
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StoreError> {
        let Some(record) = self.engine.get(Table::Records, key)? else { return Ok(None) };
        if record.len() < LARGE_VALUE_BYTES || !self.has_heads() {
            return Ok(Some(record));
        }
        match self.engine.get(Table::Heads, key)? {
            Some(head) => with_head(record, &head).map(Some),
            None => Ok(Some(record)),
        }
    }

    /// Record keys and encoded records; see [`Engine::scan`].
    pub(super) fn scan(&self, from: Bound<&[u8]>, to: Bound<&[u8]>) -> Scan {
        if !self.has_heads() {
            return self.engine.scan(Table::Records, from, to);
        }
        let engine = Arc::clone(&self.engine);
        let mut heads = self.engine.scan(Table::Heads, from, to).peekable();
        let records = self.engine.scan(Table::Records, from, to);
        Box::new(records.map(move |entry| {
            let (key, record) = entry?;
            let mut last = None;
            while let Some(head) = heads.next_if(|head| !matches!(head, Ok((at, _)) if *at > key)) {
                last = Some(head?);
            }
            match last {
                // Read again: the head may belong to a value that came since.
                Some((at, head)) if at == key => match engine.get(Table::Records, &key)? {
                    Some(record) => Ok((key, with_head(record, &head)?)),
                    None => Ok((key, record)),
                },
                _ => Ok((key, record)),
            }
        }))
    }

    /// What the engine has to change for these operations, in this order. To be asked by who
    /// commits them, while nobody else does.
    pub(super) fn changes<'a>(&self, ops: impl IntoIterator<Item = &'a Op>) -> Vec<Change> {
        let (mut changes, mut new_heads) = (Vec::new(), HashSet::new());
        for op in ops {
            let key = op.key().as_bytes();
            let head = op.record().and_then(|record| RecordHead::decode(record).ok());
            if let Op::PutHead(_, _, Some(former_ms)) = op {
                changes.push(Change::Remove(Table::Expiry, index_entry(*former_ms, op.key()).0));
            }
            if let Op::PutHead(_, record, _) = op
                && let Some(n_head_bytes) = head.map(RecordHead::len)
                && record.len() - n_head_bytes >= LARGE_VALUE_BYTES
            {
                self.has_heads.store(true, Ordering::Release);
                new_heads.insert(key);
                changes.push(Change::Put(Table::Heads, key.clone(), record.slice(..n_head_bytes)));
            } else {
                if self.has_heads() && (new_heads.remove(key) || self.may_have_head(key)) {
                    changes.push(Change::Remove(Table::Heads, key.clone()));
                }
                changes.push(match op.record() {
                    Some(record) => Change::Put(Table::Records, key.clone(), record.clone()),
                    None => Change::Remove(Table::Records, key.clone()),
                });
            }
            if let Some(expiry_ms) = head.and_then(|head| head.expiry_ms) {
                let (entry, rest) = index_entry(expiry_ms, op.key());
                changes.push(Change::Put(Table::Expiry, entry, rest));
            }
        }
        changes
    }

    #[inline]
    fn has_heads(&self) -> bool {
        self.has_heads.load(Ordering::Acquire)
    }

    /// Also where that cannot be read: to remove what is not there does no harm.
    fn may_have_head(&self, key: &[u8]) -> bool {
        self.engine.get(Table::Heads, key).map_or(true, |head| head.is_some())
    }
}

/// A record with the head that was written after it. Both are encoded.
fn with_head(record: Bytes, head: &[u8]) -> Result<Bytes, StoreError> {
    let newer = RecordHead::decode(head)?;
    match RecordHead::decode(&record) {
        Ok(own) if own.version < newer.version => {
            let value = record.get(own.len()..).unwrap_or_default();
            Ok([head, value].concat().into())
        }
        // It was replaced since, or is damaged, as whoever decodes it will find.
        _ => Ok(record),
    }
}
