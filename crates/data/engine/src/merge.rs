//! Pure. A merging iterator over memtables and SSTs.

use bytes::Bytes;

use crate::StoreError;

/// A key and its value, or `None` for a tombstone.
pub(super) type Entry = (Bytes, Option<Bytes>);
/// Entries in key order.
pub(super) type Source = Box<dyn Iterator<Item = Result<Entry, StoreError>> + Send>;

/// Omits the deleted keys.
pub(super) fn without_tombstones<V>(
    entries: impl Iterator<Item = Result<(Bytes, Option<V>), StoreError>>,
) -> impl Iterator<Item = Result<(Bytes, V), StoreError>> {
    entries.filter_map(|entry| entry.map(|(key, value)| Some((key, value?))).transpose())
}

/// Merges sorted sources. For each key the newest source wins. An error from any source ends the
/// iteration.
pub(super) fn merge(
    newest_first: impl IntoIterator<Item = Source>,
) -> impl Iterator<Item = Result<Entry, StoreError>> + Send {
    let mut sources: Vec<_> = newest_first.into_iter().map(Iterator::peekable).collect();
    std::iter::from_fn(move || {
        let (mut winner, mut lowest) = (None, None);
        for (index, source) in sources.iter_mut().enumerate() {
            match source.peek() {
                Some(Ok((key, _))) if lowest.is_none_or(|lowest| key < lowest) => {
                    (winner, lowest) = (Some(index), Some(key));
                }
                Some(Err(_)) => {
                    winner = Some(index);
                    break;
                }
                Some(Ok(_)) | None => {}
            }
        }
        let winner = winner?;
        let entry = sources[winner].next()?;
        match &entry {
            Ok((key, _)) => {
                for source in &mut sources[winner..] {
                    while matches!(source.peek(), Some(Ok((shadowed, _))) if shadowed == key) {
                        source.next();
                    }
                }
            }
            Err(_) => sources.clear(),
        }
        Some(entry)
    })
}
