//! Pure. Guesses which keys are in memory, from those that were requested recently.
//!
//! Trying to read a key would tell for certain. But the kernel starts a read that it refuses on the
//! calling thread, which takes a fifth of the data thread's time if most keys are cold.

use store::RecordKey;

const N_ENTRIES: usize = 4_096;

/// A direct-mapped table of fingerprints.
pub(super) struct RecentKeys(Box<[u16; N_ENTRIES]>);

impl RecentKeys {
    pub(super) fn new() -> Self {
        Self(Box::new([0; N_ENTRIES]))
    }

    /// Records a request for these keys, and returns whether all of them were already recent.
    pub(super) fn touch<'a>(&mut self, keys: impl IntoIterator<Item = &'a RecordKey>) -> bool {
        let mut are_recent = true;
        for key in keys {
            // The low bits of a point differ even between keys with the same hash tag.
            let bits = key.point().0 as u32;
            let (index, fingerprint) = (bits as usize % N_ENTRIES, (bits >> 16) as u16);
            are_recent &= std::mem::replace(&mut self.0[index], fingerprint) == fingerprint;
        }
        are_recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_recent_until_others_displace_them() {
        let keys =
            Vec::from_iter((0..8 * N_ENTRIES as u32).map(|n| RecordKey::new(&n.to_be_bytes())));
        let mut recent = RecentKeys::new();
        let touched =
            [0..0, 0..1, 0..2, 0..2, 2..keys.len(), 0..2].map(|it| recent.touch(&keys[it]));
        assert_eq!(touched, [true, false, false, true, false, false]);
    }
}
