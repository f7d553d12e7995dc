//! Pure. Kinds of data as applications store them, with the commands that load, update and read it.

use shell::rng::SplitMix64;

use super::DAY_MS;
use super::clients::{session_key, set_session};
use crate::redis_client::protocol::command;

const N_WORDS: u64 = 5_000;
/// Frequent letters occur twice.
const LETTERS: &[u8; 32] = b"eeettaaooiinnsshhrrdlcumwfgypbvk";
/// The time in the ID of a stream's first entry.
const FIRST_EVENT_MS: u64 = 1_800_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Kind {
    /// JSON of about 340 bytes under a random key, with a TTL
    Sessions,
    /// Hashes of five short fields
    Hashes,
    /// Short numbers
    Counters,
    /// The members of one sorted set
    Leaderboard,
    /// The entries of one stream, with four fields each
    Stream,
    /// The jobs in one list, as Sidekiq stores them
    Queue,
}

impl Kind {
    /// The command that adds an item.
    pub(super) fn load(self, number: u64) -> Vec<u8> {
        let mut random = SplitMix64::new(!number);
        let mut below = |limit: u64| random.next_u64() % limit;
        encode(&match self {
            Self::Sessions => return set_session(number, DAY_MS),
            Self::Counters => format!("SET views:post:{number} {}", below(2_000)),
            Self::Leaderboard => format!("ZADD board {} player:{number}", below(1_000_000)),
            Self::Hashes => format!(
                "HSET user:{number} name {}_{} email {}@example.com plan {} \
                 created_at {} logins {}",
                word(below(N_WORDS)),
                word(below(N_WORDS)),
                word(below(N_WORDS)),
                ["free", "pro"][below(2) as usize],
                1_700_000_000 + below(100_000_000),
                below(500),
            ),
            Self::Stream => format!(
                "XADD events {}-0 type {} user {} path /shop/{} trace {:016x}",
                FIRST_EVENT_MS + number,
                ["view", "click", "order"][below(3) as usize],
                below(1_000_000),
                word(below(N_WORDS)),
                below(u64::MAX),
            ),
            Self::Queue => format!(
                concat!(
                    r#"LPUSH queue:default {{"retry":true,"queue":"default","class":"{}Job","#,
                    r#""args":[{},"{}"],"jid":"{:016x}{:08x}","created_at":1800000{:03}.{:06}}}"#,
                ),
                ["SendMail", "Reindex", "Invoice"][below(3) as usize],
                below(10_000_000),
                word(below(N_WORDS)),
                below(u64::MAX),
                below(1 << 32),
                below(1_000),
                below(1_000_000),
            ),
        })
    }

    /// The update with this number, in a data set of `n_items`.
    pub(super) fn update(self, number: u64, n_items: u64) -> Vec<u8> {
        let item = SplitMix64::new(number).next_u64() % n_items;
        encode(&match self {
            Self::Sessions => return self.load(item),
            Self::Queue if number.is_multiple_of(2) => "RPOP queue:default".to_owned(),
            Self::Stream | Self::Queue => return self.load(n_items + number),
            Self::Counters => format!("INCR views:post:{item}"),
            Self::Hashes => format!("HINCRBY user:{item} logins 1"),
            Self::Leaderboard => format!("ZINCRBY board {} player:{item}", number % 5_000),
        })
    }

    /// A read of a random item, whose reply is one value.
    pub(super) fn read(self, number: u64, n_items: u64) -> Vec<u8> {
        let item = SplitMix64::new(number).next_u64() % n_items;
        encode(&match self {
            Self::Sessions => format!("GET {}", session_key(item)),
            Self::Counters => format!("GET views:post:{item}"),
            Self::Hashes => format!("HGET user:{item} email"),
            Self::Leaderboard => format!("ZSCORE board player:{item}"),
            Self::Queue => format!("LINDEX queue:default {item}"),
            Self::Stream => {
                let script = b"return #redis.call('XRANGE', KEYS[1], ARGV[1], '+', 'COUNT', 1)";
                let id = (FIRST_EVENT_MS + item).to_string();
                return command(&[b"EVAL", script, b"1", b"events", id.as_bytes()]);
            }
        })
    }

    /// The mean size of an item's key, fields and values. A collection's key does not count.
    pub(super) fn item_bytes(self, n_items: u64) -> f64 {
        const N_SAMPLES: u64 = 1_000;
        let (n_skipped, n_taken) = match self {
            Self::Sessions | Self::Counters => (1, 2),
            Self::Hashes => (1, usize::MAX),
            Self::Leaderboard | Self::Stream | Self::Queue => (2, usize::MAX),
        };
        let n_bytes = |sample| {
            let command = self.load(sample * n_items / N_SAMPLES);
            // Each argument follows a line with its length, and ends with a carriage return.
            let arguments = command.split(|byte| *byte == b'\n').skip(2).step_by(2);
            arguments.skip(n_skipped).take(n_taken).map(|it| it.len() - 1).sum::<usize>()
        };
        (0..N_SAMPLES).map(n_bytes).sum::<usize>() as f64 / N_SAMPLES as f64
    }
}

fn encode(words: &str) -> Vec<u8> {
    command(&Vec::from_iter(words.split(' ').map(str::as_bytes)))
}

fn word(number: u64) -> String {
    let bytes = SplitMix64::new(number).next_u64().to_le_bytes();
    let letters = bytes.iter().map(|byte| char::from(LETTERS[usize::from(*byte) % LETTERS.len()]));
    letters.take(3 + (number % 6) as usize).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_item_counts_without_its_command_its_ttl_and_its_collection() {
        let sizes = [Kind::Counters, Kind::Leaderboard].map(|it| it.item_bytes(1_000_000).round());
        assert_eq!(sizes.map(|it| it as u32), [20, 19]);
        assert!((Kind::Sessions.item_bytes(1_000_000) - 373.0).abs() < 10.0);
    }
}
