//! Pure. Gives a source's JSON documents the text that the cluster will store, so that the two
//! compare as equal, and finds those that it would refuse or change.

use json::keeps_numbers;
use rdb::{Entry, Item, SkipReason, Value};

use crate::summary::Unsupported;

const LONG_NUMBER: &str = "the JSON document has a number that a 64-bit integer or float would \
    round (store it as a string)";

/// Normalizes a document, whose result may have `limit` bytes. An error is why it does not fit.
pub(crate) fn normalize(text: &[u8], limit: usize) -> Result<Value, String> {
    match json::normalize(text) {
        Ok(stored) if stored != text && !keeps_numbers(text) => Err(LONG_NUMBER.to_owned()),
        Ok(stored) if stored.len() <= limit => Ok(Value::Json(stored.into())),
        Ok(_) => Err(SkipReason::DocumentTooLarge { limit }.to_string()),
        Err(_) => Err(SkipReason::InvalidDocument { max_depth: json::MAX_DEPTH }.to_string()),
    }
}

/// Applies [`normalize`] to an item of a file, if that is a document.
pub(crate) fn normalize_item(item: Item, limit: usize) -> Result<Item, Unsupported> {
    let Item::Entry(Entry { database, key, expiry_ms, value: Value::Json(text) }) = item else {
        return Ok(item);
    };
    match normalize(&text, limit) {
        Ok(value) => Ok(Item::Entry(Entry { database, key, expiry_ms, value })),
        Err(reason) => Err(Unsupported { database: Some(database), key, reason }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_is_normalized_or_unsupported() {
        let entry = |text: &'static str| {
            let value = Value::Json(text.into());
            Item::Entry(Entry { database: 2, key: "k".into(), expiry_ms: Some(9), value })
        };
        let refused = |reason| Err(Unsupported { database: Some(2), key: "k".into(), reason });
        for (text, expected) in [
            ("[ 1 ]", Ok(entry("[1]"))),
            ("[10]", refused(SkipReason::DocumentTooLarge { limit: 3 }.to_string())),
            ("[", refused(SkipReason::InvalidDocument { max_depth: json::MAX_DEPTH }.to_string())),
            ("1e-400", refused(LONG_NUMBER.to_owned())),
        ] {
            assert_eq!(normalize_item(entry(text), 3), expected);
        }
    }
}
