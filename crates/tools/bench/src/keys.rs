//! Pure. Formats keys and partitions the key space among clients.

use crate::mix::Kind;

pub(crate) const KEY_BYTES: usize = 16;
/// Limit on the size of the key space, so that every key fits in [`KEY_BYTES`].
pub(crate) const MAX_KEYS: u64 = 1_000_000_000;

const DIGITS: usize = 12;

/// Formats a key, such as `key:000000000042`. Counters have their own prefix, because `INCR` fails
/// on a non-numeric value.
#[inline]
pub(crate) fn key(kind: Kind, number: u64) -> [u8; KEY_BYTES] {
    let mut text = match kind {
        Kind::Incr => *b"ctr:000000000000",
        Kind::Get | Kind::Set | Kind::Del | Kind::Exists => *b"key:000000000000",
    };
    let mut rest = number;
    for place in text.iter_mut().rev().take(DIGITS) {
        *place = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    text
}

/// The keys that one client uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyShare {
    first: u64,
    step: u64,
    pub(crate) keys: u64,
}

impl KeyShare {
    pub(crate) const fn whole(keys: u64) -> Self {
        Self { first: 0, step: 1, keys }
    }

    /// Every `clients`-th key, so that shares are disjoint and hot keys are spread across clients.
    pub(crate) const fn of_client(keys: u64, client: u32, clients: u32) -> Self {
        let (client, clients) = (client as u64, clients as u64);
        let count = if client < keys { (keys - client).div_ceil(clients) } else { 0 };
        Self { first: client, step: clients, keys: count }
    }

    /// Maps an index within the share, which must be below `keys`, to a key number.
    #[inline]
    pub(crate) const fn key_number(self, place: u64) -> u64 {
        self.first + place * self.step
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::{KeyShare, MAX_KEYS, key};
    use crate::mix::Kind;

    #[test]
    fn keys_are_zero_padded() {
        assert_eq!(&key(Kind::Get, 42), b"key:000000000042");
        assert_eq!(&key(Kind::Incr, MAX_KEYS - 1), b"ctr:000999999999");
    }

    #[test]
    fn shares_partition_the_key_space() {
        for (keys, clients) in [(10, 3), (3, 3), (2, 3), (1, 1), (1_000, 7)] {
            let mut seen = BTreeSet::new();
            for client in 0..clients {
                let share = KeyShare::of_client(keys, client, clients);
                for place in 0..share.keys {
                    assert!(seen.insert(share.key_number(place)), "duplicate key");
                }
            }
            assert_eq!(seen, (0..keys).collect());
        }
        assert_eq!(KeyShare::whole(5).key_number(4), 4);
    }
}
