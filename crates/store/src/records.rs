//! Shell. Maps records to the engine's column families.
//!
//! Changing a TTL gives a record a new header (version and expiry) but keeps its value. If the
//! value is large, only the new header is written, under the same key in [`Table::Heads`], where it
//! overrides the inline header. The commit that replaces or removes the record also removes that
//! separate header.

use std::collections::HashSet;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use engine::{Change, Engine, Scan, Table};

use super::record::RecordHead;
use super::sweep::index_entry;
use super::{Op, StoreError};

/// Values of at least this size are not rewritten when their header changes. Smaller ones are, so
/// reading them takes one lookup. This is part of the store format: it may be lowered but never
/// raised.
pub(super) const LARGE_VALUE_BYTES: usize = 256;

/// A view of the engine that combines records with their separately stored headers.
pub(crate) struct Records {
    engine: Arc<dyn Engine>,
    /// Whether [`Table::Heads`] may be non-empty. If not, reads skip it.
    has_heads: AtomicBool,
}

impl Records {
    pub(super) fn new(engine: Arc<dyn Engine>) -> Self {
        let has_heads = engine.scan(Table::Heads, Bound::Unbounded, Bound::Unbounded).next();
        Self { has_heads: AtomicBool::new(has_heads.is_some()), engine }
    }

    /// Returns the encoded record with its newest header.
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

    /// Iterates over record keys and encoded records, with the guarantees of [`Engine::scan`].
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
                // Read the record again, because the header may belong to a newer value.
                Some((at, head)) if at == key => match engine.get(Table::Records, &key)? {
                    Some(record) => Ok((key, with_head(record, &head)?)),
                    None => Ok((key, record)),
                },
                _ => Ok((key, record)),
            }
        }))
    }

    /// Translates operations into engine changes, in order. The caller must hold the commit lock
    /// until it has committed them.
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

    /// Returns true on a read error too, because removing a nonexistent header is harmless.
    fn may_have_head(&self, key: &[u8]) -> bool {
        self.engine.get(Table::Heads, key).map_or(true, |head| head.is_some())
    }
}

/// Replaces the header of an encoded record with `head` if that is newer.
fn with_head(record: Bytes, head: &[u8]) -> Result<Bytes, StoreError> {
    let newer = RecordHead::decode(head)?;
    match RecordHead::decode(&record) {
        Ok(own) if own.version < newer.version => {
            let value = record.get(own.len()..).unwrap_or_default();
            Ok([head, value].concat().into())
        }
        // The record is newer, or it is corrupt, which the caller detects when decoding it.
        _ => Ok(record),
    }
}
