//! Pure. What a script would make of its keys. It counts only when the script is done.

use handoff::Version;

use super::{Entry, Keyspace, Value};
use crate::store::{RecordKey, StoreError};

/// The keys that a script has declared, as it sees them.
#[derive(Debug)]
pub(crate) struct Draft {
    now_ms: u64,
    gives_life: bool,
    declared: Vec<Declared>,
}

#[derive(Debug)]
struct Declared {
    key: RecordKey,
    before: Option<Entry>,
    now: Option<Entry>,
    change: Change,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    None,
    /// The value is that of before.
    Expiry,
    Value,
}

impl Draft {
    /// Reads the keys.
    pub(crate) fn read(keys: &[RecordKey], space: &mut dyn Keyspace) -> Result<Self, StoreError> {
        let mut declared: Vec<Declared> = Vec::with_capacity(keys.len());
        for key in keys {
            if declared.iter().all(|known| known.key != *key) {
                let before = space.get(key)?;
                let now = before.clone();
                declared.push(Declared { key: key.clone(), before, now, change: Change::None });
            }
        }
        Ok(Self { now_ms: space.now_ms(), gives_life: false, declared })
    }

    /// The key of that name, if the script may use it.
    pub(crate) fn declared(&self, name: &[u8]) -> Option<&RecordKey> {
        self.declared.iter().map(|declared| &declared.key).find(|key| key.key() == name)
    }

    /// Whether the script may use this key.
    pub(crate) fn has(&self, key: &RecordKey) -> bool {
        self.declared.iter().any(|declared| declared.key == *key)
    }

    /// Of the values that it would write.
    pub(crate) fn n_bytes(&self) -> usize {
        let changed = self.declared.iter().filter(|declared| declared.change != Change::None);
        changed.filter_map(|declared| Some(declared.now.as_ref()?.value.len())).sum()
    }

    /// Makes all of it true.
    pub(crate) fn apply(self, space: &mut dyn Keyspace) {
        if self.gives_life {
            space.life_from_ms();
        }
        for Declared { key, before, now, change } in self.declared {
            match (now, before, change) {
                (_, _, Change::None) | (None, None, _) => {}
                (None, Some(_), _) => space.remove(&key),
                (Some(now), Some(before), Change::Expiry) => {
                    space.set_expiry(&key, &before, now.expiry_ms);
                }
                (Some(Entry { kind, value: bytes, expiry_ms, .. }), ..) => {
                    space.put(&key, Value { kind, bytes }, expiry_ms);
                }
            }
        }
    }

    fn change(&mut self, key: &RecordKey, now: Option<Entry>, change: Change) {
        let declared = self.declared.iter_mut().find(|declared| declared.key == *key);
        if let Some(declared) = declared {
            declared.now = now;
            if declared.change != Change::Value {
                declared.change = change;
            }
        }
    }
}

impl Keyspace for Draft {
    fn get(&mut self, key: &RecordKey) -> Result<Option<Entry>, StoreError> {
        let declared = self.declared.iter().find(|declared| declared.key == *key);
        Ok(declared.and_then(|declared| declared.now.clone()))
    }

    /// The version is that of the moment at which it is applied.
    fn put(&mut self, key: &RecordKey, value: Value, expiry_ms: Option<u64>) -> Version {
        let Value { kind, bytes: value } = value;
        self.change(key, Some(Entry { kind, value, expiry_ms, version: 0 }), Change::Value);
        0
    }

    fn set_expiry(&mut self, key: &RecordKey, entry: &Entry, expiry_ms: Option<u64>) {
        self.change(key, Some(Entry { expiry_ms, ..entry.clone() }), Change::Expiry);
    }

    fn remove(&mut self, key: &RecordKey) {
        self.change(key, None, Change::Value);
    }

    fn now_ms(&self) -> u64 {
        self.now_ms
    }

    fn life_from_ms(&mut self) -> u64 {
        self.gives_life = true;
        self.now_ms
    }
}
