//! Shell. A part of an SST's index that is loaded on demand, and charged to the cache.

use std::sync::{Arc, OnceLock};

use crate::read::cache::{Priority, ReadCache};

pub(super) struct Part<T> {
    pub(super) priority: Priority,
    estimated_bytes: u64,
    /// The part and its size in bytes, or `None` if it is unreadable.
    loaded: OnceLock<Option<(T, i64)>>,
    cache: Arc<ReadCache>,
}

impl<T> Part<T> {
    pub(super) fn new(priority: Priority, estimated_bytes: u64, cache: &Arc<ReadCache>) -> Self {
        cache.add_wanted(priority, estimated_bytes.cast_signed());
        Self { priority, estimated_bytes, loaded: OnceLock::new(), cache: Arc::clone(cache) }
    }

    #[inline]
    pub(super) fn get(&self) -> Option<&T> {
        self.loaded.get()?.as_ref().map(|(part, _)| part)
    }

    /// Loads the part if the cache has room for it. Returns whether it is in memory.
    pub(super) fn load(&self, read: impl FnOnce() -> lsm_tree::Result<(T, usize)>) -> bool {
        let load = || {
            let (part, n_bytes) = read().ok()?;
            let n_bytes = n_bytes as i64;
            self.cache.add_loaded(self.priority, n_bytes);
            Some((part, n_bytes))
        };
        (self.loaded.get().is_some()
            || self.cache.has_room_for_index(self.priority, self.estimated_bytes))
            && self.loaded.get_or_init(load).is_some()
    }
}

impl<T> Drop for Part<T> {
    fn drop(&mut self) {
        self.cache.add_wanted(self.priority, -self.estimated_bytes.cast_signed());
        if let Some(Some((_, n_bytes))) = self.loaded.get() {
            self.cache.add_loaded(self.priority, -n_bytes);
        }
    }
}
