//! Pure. Postpones the expiry of restored keys and hash fields.

use rdb::{Item, MAX_FIELD_EXPIRY_MS, Part, Value};

/// The latest expiry time that a cluster accepts for a key, in Unix milliseconds.
const MAX_KEY_EXPIRY_MS: u64 = i64::MAX.unsigned_abs();

pub(super) fn postpone(item: &mut Item, delay_ms: u64) {
    let (Item::Entry(entry) | Item::Part(Part { entry, .. })) = item else { return };
    if delay_ms == 0 {
        return;
    }
    entry.expiry_ms = entry.expiry_ms.map(|ms| ms.saturating_add(delay_ms).min(MAX_KEY_EXPIRY_MS));
    if let Value::ExpiringHash(fields) = &mut entry.value {
        for expiry_ms in fields.iter_mut().filter_map(|field| field.expiry_ms.as_mut()) {
            *expiry_ms = expiry_ms.saturating_add(delay_ms).min(MAX_FIELD_EXPIRY_MS);
        }
    }
}

#[cfg(test)]
mod tests {
    use rdb::{Entry, HashField};

    use super::*;

    fn hash(key_ms: Option<u64>, field_ms: Option<u64>) -> Item {
        let field = HashField { name: "f".into(), value: "v".into(), expiry_ms: field_ms };
        let value = Value::ExpiringHash(vec![field]);
        Item::Entry(Entry { database: 0, key: "h".into(), expiry_ms: key_ms, value })
    }

    #[test]
    fn expiry_times_move_up_to_their_limits() {
        let latest = hash(Some(MAX_KEY_EXPIRY_MS), Some(MAX_FIELD_EXPIRY_MS));
        for (mut item, expected) in [
            (hash(None, None), hash(None, None)),
            (hash(Some(1), Some(2)), hash(Some(11), Some(12))),
            (latest.clone(), latest),
        ] {
            postpone(&mut item, 10);
            assert_eq!(item, expected);
        }
    }
}
