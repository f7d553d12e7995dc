//! Pure. Gives a source's JSON documents the text that the cluster will store, so that the two
//! compare as equal, and finds those that it would refuse.

use bytes::Bytes;
use rdb::{Entry, Item, SkipReason, Skipped, Value};

/// Normalizes a document, whose result may have `limit` bytes.
pub(crate) fn normalize(text: &[u8], limit: usize) -> Result<Value, SkipReason> {
    match json::normalize(text) {
        Ok(text) if text.len() <= limit => Ok(Value::Json(text.into())),
        Ok(_) => Err(SkipReason::DocumentTooLarge { limit }),
        Err(_) => Err(SkipReason::InvalidDocument { max_depth: json::MAX_DEPTH }),
    }
}

/// Applies [`normalize`] to an item of a file, if that is a document.
pub(crate) fn normalize_item(item: Item, limit: usize) -> Item {
    let Item::Entry(Entry { database, key, expiry_ms, value: Value::Json(text) }) = item else {
        return item;
    };
    match normalize(&text, limit) {
        Ok(value) => Item::Entry(Entry { database, key, expiry_ms, value }),
        Err(reason) => {
            Item::Skipped(Skipped { database, key: Bytes::copy_from_slice(&key), reason })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_normalized_or_skipped() {
        let entry = |text: &'static str| {
            let value = Value::Json(text.into());
            Item::Entry(Entry { database: 2, key: "k".into(), expiry_ms: Some(9), value })
        };
        let skipped = |reason| Item::Skipped(Skipped { database: 2, key: "k".into(), reason });
        for (text, expected) in [
            ("[ 1 ]", entry("[1]")),
            ("[10]", skipped(SkipReason::DocumentTooLarge { limit: 3 })),
            ("[", skipped(SkipReason::InvalidDocument { max_depth: json::MAX_DEPTH })),
        ] {
            assert_eq!(normalize_item(entry(text), 3), expected);
        }
    }
}
