//! Pure. Generates the values to write: random bytes, or self-describing values for `--verify`.

use crate::keys::KEY_BYTES;
use crate::random::generator;
use crate::tally::Violation;

/// The minimum size of a verifiable value.
pub(crate) const MIN_VERIFIED_BYTES: usize = 64;
/// The number of offsets into the pool at which a value can start, so that few values are equal.
const POOL_STARTS: usize = 4 * 1024;
/// The size of a verifiable value without its filler.
const FRAME_BYTES: usize = KEY_BYTES + 2 + 2 * HEX_DIGITS + CHECKSUM_BYTES;
const HEX_DIGITS: usize = 16;
const CHECKSUM_BYTES: usize = 8;

/// Incompressible bytes from which values are sliced.
#[derive(Debug)]
pub(crate) struct ValuePool {
    bytes: Vec<u8>,
}

impl ValuePool {
    pub(crate) fn new(seed: u64, value_bytes: usize) -> Self {
        let mut random = generator(seed, u64::MAX);
        let mut bytes = Vec::with_capacity(value_bytes + POOL_STARTS + 8);
        while bytes.len() < value_bytes + POOL_STARTS {
            bytes.extend_from_slice(&random.next_u64().to_le_bytes());
        }
        Self { bytes }
    }

    /// Returns a slice of length `bytes`, at an offset derived from `number`.
    #[inline]
    pub(crate) fn slice(&self, number: u64, bytes: usize) -> &[u8] {
        let start = (number % POOL_STARTS as u64) as usize;
        self.bytes.get(start..start + bytes).unwrap_or_default()
    }
}

/// Identifies the write that produced a verifiable value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    /// The run that wrote the value.
    pub(crate) run: u64,
    /// The sequence number of the write for its key within that run, starting at 1.
    pub(crate) counter: u64,
}

impl Stamp {
    /// Replaces `out` with a value of `value_bytes` bytes: key, stamp, filler and checksum.
    pub(crate) fn write(
        self,
        out: &mut Vec<u8>,
        key: &[u8; KEY_BYTES],
        pool: &ValuePool,
        value_bytes: usize,
    ) {
        let Self { run, counter } = self;
        out.clear();
        out.extend_from_slice(key);
        out.extend_from_slice(format!(":{run:016x}{counter:016x}:").as_bytes());
        out.extend_from_slice(pool.slice(counter, value_bytes.saturating_sub(FRAME_BYTES)));
        out.extend_from_slice(&checksum(out));
    }

    /// Reads the stamp from a value, after checking that the value is intact and belongs to `key`.
    pub(crate) fn read(key: &[u8; KEY_BYTES], value: &[u8]) -> Result<Self, Violation> {
        let (body, sum) = value.split_last_chunk::<CHECKSUM_BYTES>().ok_or(Violation::Damaged)?;
        if *sum != *checksum(body) {
            return Err(Violation::Damaged);
        }
        let (owner, rest) = body.split_first_chunk().ok_or(Violation::Damaged)?;
        if owner != key {
            return Err(Violation::OtherKey);
        }
        let hex = |start: usize| {
            let digits = str::from_utf8(rest.get(start..start + HEX_DIGITS)?).ok()?;
            u64::from_str_radix(digits, 16).ok()
        };
        let stamp = hex(1).zip(hex(1 + HEX_DIGITS)).ok_or(Violation::Damaged)?;
        Ok(Self { run: stamp.0, counter: stamp.1 })
    }
}

fn checksum(bytes: &[u8]) -> Vec<u8> {
    format!("{:08x}", crc32fast::hash(bytes)).into_bytes()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::keys::key;
    use crate::mix::Kind;

    proptest! {
        #[test]
        fn stamp_is_read_only_from_an_intact_value_of_the_same_key(
            number in 0_u64..1_000, run: u64, counter: u64,
            bytes in MIN_VERIFIED_BYTES..500, at: prop::sample::Index, flip in 1_u8..=255,
        ) {
            let stamp = Stamp { run, counter };
            let [own, other] = [number, number + 1].map(|number| key(Kind::Get, number));
            let mut value = Vec::new();
            stamp.write(&mut value, &own, &ValuePool::new(1, bytes), bytes);
            prop_assert_eq!(value.len(), bytes);
            prop_assert_eq!(Stamp::read(&own, &value), Ok(stamp));
            prop_assert_eq!(Stamp::read(&other, &value), Err(Violation::OtherKey));
            prop_assert_eq!(Stamp::read(&own, &value[..at.index(bytes)]), Err(Violation::Damaged));
            value[at.index(bytes)] ^= flip;
            prop_assert_eq!(Stamp::read(&own, &value), Err(Violation::Damaged));
        }
    }

    #[test]
    fn pool_slices_differ() {
        let pool = ValuePool::new(1, 100);
        assert_eq!(pool.slice(3, 100).len(), 100);
        assert_ne!(pool.slice(3, 100), pool.slice(4, 100));
        assert_eq!(ValuePool::new(1, 0).slice(u64::MAX, 0), b"");
    }
}
