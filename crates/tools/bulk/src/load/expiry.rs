//! Pure. Recognizes a hash whose fields have all expired, also if it comes in parts.

use std::collections::BTreeMap;

use rdb::{Item, Part};

/// When the elements so far of each unfinished collection expire, by its database and key.
#[derive(Debug, Default)]
pub(super) struct HashExpiries(BTreeMap<(u32, Vec<u8>), Option<u64>>);

impl HashExpiries {
    /// If `item` completes a hash without a live field, makes the key itself expired. The parts of
    /// each key must be passed in order. Returns when all of them expire, in Unix milliseconds.
    pub(super) fn mark_if_expired(&mut self, item: &mut Item, now_ms: u64) -> Option<u64> {
        let (end_ms, entry) = match item {
            Item::Entry(entry) => (entry.end_ms(), entry),
            Item::Part(Part { entry, is_last, .. }) => {
                let name = (entry.database, entry.key.to_vec());
                let earlier = self.0.remove(&name).unwrap_or(Some(0));
                let end_ms = earlier.zip(entry.end_ms()).map(|(one, other)| one.max(other));
                if !*is_last {
                    self.0.insert(name, end_ms);
                    return end_ms;
                }
                (end_ms, entry)
            }
            Item::Script(_) | Item::Library(_) | Item::Skipped(_) => return None,
        };
        entry.expiry_ms = end_ms.filter(|end_ms| *end_ms <= now_ms).or(entry.expiry_ms);
        end_ms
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
