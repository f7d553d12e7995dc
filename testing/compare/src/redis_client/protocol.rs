//! Pure. The subset of RESP and Redis Cluster that the load generators use, and their test data.

use crc::{CRC_16_XMODEM, Crc};
use shell::rng::SplitMix64;

/// Number of hash slots in a Redis Cluster.
pub(crate) const SLOTS: u16 = 16_384;
/// Length of a key returned by [`key`].
pub(crate) const KEY_BYTES: u64 = 16;

/// Encodes a command as a RESP array.
pub(crate) fn command(args: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    for word in args {
        bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Returns a key in redis-benchmark's format.
pub(crate) fn key(number: u64) -> String {
    format!("key:{number:012}")
}

/// Returns an incompressible value determined by `number`.
pub(crate) fn value(number: u64, bytes: u32) -> Vec<u8> {
    let mut random = SplitMix64::new(number);
    let stream = (0..bytes.div_ceil(8)).flat_map(|_| random.next_u64().to_le_bytes());
    stream.take(bytes as usize).collect()
}

/// Maps each hash slot to the port of its Redis Cluster master, or all slots to a single port.
#[derive(Clone, Debug)]
pub(crate) struct Owners(Vec<u16>);

impl Owners {
    /// Divides the slots among `masters` as `redis-cli --cluster create` does.
    pub(crate) fn of(masters: &[u16]) -> Self {
        let share = f64::from(SLOTS) / masters.len() as f64;
        let first = |master: usize| (master as f64 * share).round() as usize;
        let slots = masters.iter().enumerate();
        let slots = slots.flat_map(|(n, port)| std::iter::repeat_n(*port, first(n + 1) - first(n)));
        Self(slots.collect())
    }

    /// Returns the port that serves `key`.
    pub(crate) fn port(&self, key: &str) -> u16 {
        self.0.get(usize::from(slot_of(key.as_bytes()))).copied().unwrap_or_default()
    }

    /// Returns the distinct ports.
    pub(crate) fn ports(&self) -> Vec<u16> {
        let mut ports = self.0.clone();
        ports.sort_unstable();
        ports.dedup();
        ports
    }

    /// Records a slot's new owner.
    pub(crate) fn set_owner(&mut self, slot: u16, port: u16) {
        if let Some(owner) = self.0.get_mut(usize::from(slot)) {
            *owner = port;
        }
    }
}

/// Computes a key's hash slot. Hash tags are not supported.
fn slot_of(key: &[u8]) -> u16 {
    Crc::<u16>::new(&CRC_16_XMODEM).checksum(key) % SLOTS
}

/// A Redis Cluster redirection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Redirection {
    /// Permanent: the slot and the port of its new owner.
    Moved(u16, u16),
    /// For one command, which must be preceded by ASKING.
    Ask(u16),
}

impl Redirection {
    /// Parses an error reply. Returns `None` if it is not a redirection.
    pub(crate) fn parse(error: &str) -> Option<Self> {
        let mut words = error.split(' ');
        let (code, slot) = (words.next()?, words.next()?.parse().ok()?);
        let port = words.next()?.rsplit_once(':')?.1.parse().ok()?;
        match code {
            "MOVED" => Some(Self::Moved(slot, port)),
            "ASK" => Some(Self::Ask(port)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_arrays_of_bulk_strings() {
        assert_eq!(command(&[b"GET", b"a"]), b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n");
    }

    #[test]
    fn keys_match_redis_benchmark_and_values_are_deterministic() {
        assert_eq!(key(42), "key:000000000042");
        assert_eq!(key(42).len() as u64, KEY_BYTES);
        assert_eq!((value(7, 99), value(7, 99).len()), (value(7, 99), 99));
        assert_ne!(value(7, 99), value(8, 99));
    }

    #[test]
    fn slots_match_the_specification_and_are_divided_evenly() {
        assert_eq!(slot_of(b"123456789"), 0x31c3);
        assert_eq!(slot_of(b"foo"), 12_182);
        let mut owners = Owners::of(&[1, 2, 3]);
        let begins = |port: u16| owners.0.iter().position(|owner| *owner == port);
        assert_eq!([1, 2, 3].map(begins), [Some(0), Some(5_461), Some(10_923)]);
        assert_eq!((owners.0.len(), owners.port("foo")), (usize::from(SLOTS), 3));
        owners.set_owner(12_182, 4);
        assert_eq!(owners.port("foo"), 4);
        assert_eq!(Owners::of(&[7]).ports(), [7]);
    }

    #[test]
    fn redirections_are_distinguished_from_other_errors() {
        for (error, expected) in [
            ("MOVED 3999 127.0.0.1:6381", Some(Redirection::Moved(3_999, 6_381))),
            ("ASK 3999 127.0.0.1:6381", Some(Redirection::Ask(6_381))),
            ("MOVED 1 127.0.0.1", None),
            ("CLUSTERDOWN Hash slot not served", None),
            ("", None),
        ] {
            assert_eq!(Redirection::parse(error), expected, "{error}");
        }
    }
}
