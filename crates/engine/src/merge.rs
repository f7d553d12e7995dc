//! Pure. A merging iterator over memtables and SSTs.

use bytes::Bytes;

use crate::StoreError;

/// A key and its value, or `None` for a tombstone.
pub(super) type Entry = (Bytes, Option<Bytes>);
/// Entries in key order.
pub(super) type Source = Box<dyn Iterator<Item = Result<Entry, StoreError>> + Send>;

/// Merges sorted sources. For each key the newest source wins, and deleted keys are omitted. An
/// error from any source ends the iteration.
pub(super) fn merge(
    newest_first: impl IntoIterator<Item = Source>,
) -> impl Iterator<Item = Result<(Bytes, Bytes), StoreError>> + Send {
    let mut sources: Vec<_> = newest_first.into_iter().map(Iterator::peekable).collect();
    std::iter::from_fn(move || {
        loop {
            if sources.iter_mut().any(|source| matches!(source.peek(), Some(Err(_)))) {
                return sources.drain(..).find_map(|mut source| source.next()?.err()).map(Err);
            }
            let entries = sources.iter_mut().filter_map(|source| source.peek()?.as_ref().ok());
            let lowest = entries.map(|(key, _)| key).min()?.clone();
            let mut newest = None;
            for source in &mut sources {
                while matches!(source.peek(), Some(Ok((key, _))) if *key == lowest) {
                    if let Some(Ok((_, value))) = source.next() {
                        newest.get_or_insert(value);
                    }
                }
            }
            if let Some(value) = newest.flatten() {
                return Some(Ok((lowest, value)));
            }
        }
    })
}
