//! Pure. Recognizes a hash whose fields have all expired, also if it comes in parts.

use std::collections::BTreeSet;

use rdb::{Item, Part};

/// The database and key of each unfinished collection that has had a live element.
#[derive(Debug, Default)]
pub struct HashExpiries(BTreeSet<(u32, Vec<u8>)>);

impl HashExpiries {
    /// If `item` completes a hash without a live field, makes the key itself expired. The parts of
    /// each key must be passed in order.
    pub fn mark_if_expired(&mut self, item: &mut Item, now_ms: u64) {
        let is_live = |end_ms: Option<u64>| end_ms.is_none_or(|end_ms| end_ms > now_ms);
        let entry = match item {
            Item::Entry(entry) => entry,
            Item::Part(Part { entry, is_last: false, .. }) => {
                if is_live(entry.end_ms()) {
                    self.0.insert((entry.database, entry.key.to_vec()));
                }
                return;
            }
            Item::Part(Part { entry, .. }) => {
                if self.0.remove(&(entry.database, entry.key.to_vec())) {
                    return;
                }
                entry
            }
            Item::Script(_) | Item::Library(_) | Item::Skipped(_) => return,
        };
        if !is_live(entry.end_ms()) {
            entry.expiry_ms = entry.end_ms();
        }
    }
}

#[cfg(test)]
mod tests {
    use rdb::{Entry, HashField, Value};

    use super::*;

    #[test]
    fn a_hash_has_expired_only_if_all_its_parts_have() {
        let mut expiries = HashExpiries::default();
        for (times, expected) in [
            ([None, Some(5), Some(5)], None),
            ([Some(5), Some(11), Some(5)], None),
            ([Some(5), Some(5), Some(11)], None),
            ([Some(5), Some(5), Some(10)], Some(10)),
        ] {
            for (offset, expiry_ms) in (0..).zip(times) {
                let field = HashField { name: "f".into(), value: "v".into(), expiry_ms };
                let value = Value::ExpiringHash(vec![field]);
                let entry = Entry { database: 0, key: "h".into(), expiry_ms: None, value };
                let mut item = Item::Part(Part { entry, offset, is_last: offset == 2 });
                expiries.mark_if_expired(&mut item, 10);
                let Item::Part(part) = item else { panic!("{item:?}") };
                assert_eq!(part.entry.expiry_ms, expected.filter(|_| part.is_last), "{times:?}");
            }
        }
    }
}
