//! Pure. The commands of the collections benchmark. Each workload keeps the size of its collection.

use clap::ValueEnum;
use shell::rng::SplitMix64;

use crate::redis_client::protocol::command;

/// Scores are uniformly distributed below this.
const MAX_SCORE: u64 = 1_000_000_000;
/// The number of elements that one command adds while a collection is filled.
const FILL_BATCH: u64 = 1_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Type {
    List,
    Set,
    SortedSet,
    Hash,
}

/// Reads are measured first, so that the tombstones of the writes do not slow them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Workload {
    /// ZRANGE of the first ten members
    Zrange,
    /// ZRANGE of ten members from a random score
    ZrangeByscore,
    /// HGET of a random field
    Hget,
    /// SADD of a member that is already there
    SaddExisting,
    /// SADD of a new member, and then SREM of it
    SaddSrem,
    /// LPUSH, and then RPOP
    LpushRpop,
    /// ZADD of a new score for a random member
    Zadd,
    /// HSET of a new value for a random field
    Hset,
}

/// The reply that shows that a command did what its workload intends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expected {
    Integer(&'static str),
    NotNull,
    Array,
}

/// The endless sequence of commands of one connection.
pub(super) struct Commands {
    workload: Workload,
    size: u64,
    connection: u32,
    random: SplitMix64,
    /// The command that restores the size of the collection after the previous one.
    undo: Option<(String, Expected)>,
}

/// A member or a field, of 16 bytes.
fn name(number: u64) -> String {
    format!("name{number:012}")
}

/// A value or a list element, of 32 bytes.
fn value(random: &mut SplitMix64) -> String {
    format!("{:016x}{:016x}", random.next_u64(), random.next_u64())
}

pub(super) fn encode(line: &str) -> Vec<u8> {
    command(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

impl Type {
    pub(super) const ALL: [Self; 4] = [Self::List, Self::Set, Self::SortedSet, Self::Hash];

    fn key(self, size: u64) -> String {
        format!("{self:?}:{size}")
    }

    /// The commands that create a collection of `size` elements.
    pub(super) fn fill(self, size: u64) -> impl Iterator<Item = Vec<u8>> {
        let mut random = SplitMix64::new(size);
        (0..size).step_by(FILL_BATCH as usize).map(move |start| {
            let elements = (start..size.min(start + FILL_BATCH)).map(|number| match self {
                Self::List => value(&mut random),
                Self::Set => name(number),
                Self::SortedSet => format!("{} {}", random.next_u64() % MAX_SCORE, name(number)),
                Self::Hash => format!("{} {}", name(number), value(&mut random)),
            });
            let elements = elements.collect::<Vec<_>>().join(" ");
            encode(&format!("{} {} {elements}", self.commands()[0], self.key(size)))
        })
    }

    /// Batches of commands that read one element each, and together all of them.
    pub(super) fn reads(self, size: u64) -> impl Iterator<Item = Vec<Vec<u8>>> {
        let key = self.key(size);
        let read = move |number| match self {
            Self::List => format!("LINDEX {key} {number}"),
            Self::Set => format!("SISMEMBER {key} {}", name(number)),
            Self::SortedSet => format!("ZSCORE {key} {}", name(number)),
            Self::Hash => format!("HGET {key} {}", name(number)),
        };
        (0..size).step_by(FILL_BATCH as usize).map(move |start| {
            (start..size.min(start + FILL_BATCH)).map(|number| encode(&read(number))).collect()
        })
    }

    /// The command that returns the number of elements.
    pub(super) fn length_command(self, size: u64) -> String {
        format!("{} {}", self.commands()[1], self.key(size))
    }

    /// Commands that process all elements. The last one deletes the collection.
    pub(super) fn huge_commands(self, size: u64) -> impl Iterator<Item = String> {
        let commands: &[&str] = match self {
            Self::List => &["LRANGE # 0 -1", "LREM # 0 absent", "SORT # ALPHA"],
            Self::Set => &["SMEMBERS #", "SUNION # {#}none", "SUNIONSTORE {#}copy #", "SINTER # #"],
            Self::SortedSet => {
                &["ZRANGE # 0 -1 WITHSCORES", "ZUNIONSTORE {#}copy 1 #", "ZPOPMIN # 100000"]
            }
            Self::Hash => &["HGETALL #", "HRANDFIELD # 200000"],
        };
        commands.iter().chain(&["DEL #"]).map(move |line| line.replace('#', &self.key(size)))
    }

    const fn commands(self) -> [&'static str; 2] {
        match self {
            Self::List => ["LPUSH", "LLEN"],
            Self::Set => ["SADD", "SCARD"],
            Self::SortedSet => ["ZADD", "ZCARD"],
            Self::Hash => ["HSET", "HLEN"],
        }
    }
}

impl Workload {
    pub(crate) const fn data_type(self) -> Type {
        match self {
            Self::LpushRpop => Type::List,
            Self::SaddExisting | Self::SaddSrem => Type::Set,
            Self::Zadd | Self::Zrange | Self::ZrangeByscore => Type::SortedSet,
            Self::Hget | Self::Hset => Type::Hash,
        }
    }

    /// The name on the command line.
    pub(crate) fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }
}

impl Commands {
    /// Runs on the same server need different seeds, or they would write what is already there.
    pub(super) fn new(workload: Workload, size: u64, connection: u32, seed: u64) -> Self {
        let random = SplitMix64::new(seed << 32 | u64::from(connection));
        Self { workload, size, connection, random, undo: None }
    }

    /// Whether the collection has its original size after the commands so far.
    pub(super) const fn is_balanced(&self) -> bool {
        self.undo.is_none()
    }

    /// Returns the next command, encoded.
    pub(super) fn next(&mut self) -> (Vec<u8>, Expected) {
        let (line, expected) = self.undo.take().unwrap_or_else(|| self.start());
        (encode(&line), expected)
    }

    fn start(&mut self) -> (String, Expected) {
        let key = self.workload.data_type().key(self.size);
        let name = name(self.random.next_u64() % self.size);
        let score = self.random.next_u64() % MAX_SCORE;
        match self.workload {
            Workload::Zrange => (format!("ZRANGE {key} 0 9"), Expected::Array),
            Workload::ZrangeByscore => {
                (format!("ZRANGE {key} {score} +inf BYSCORE LIMIT 0 10"), Expected::Array)
            }
            Workload::Hget => (format!("HGET {key} {name}"), Expected::NotNull),
            Workload::SaddExisting => (format!("SADD {key} {name}"), Expected::Integer("0")),
            Workload::SaddSrem => {
                let arguments = format!("{key} {name}:{}", self.connection);
                self.undo = Some((format!("SREM {arguments}"), Expected::Integer("1")));
                (format!("SADD {arguments}"), Expected::Integer("1"))
            }
            Workload::LpushRpop => {
                self.undo = Some((format!("RPOP {key}"), Expected::NotNull));
                (format!("LPUSH {key} {}", value(&mut self.random)), Expected::NotNull)
            }
            Workload::Zadd => (format!("ZADD {key} {score} {name}"), Expected::Integer("0")),
            Workload::Hset => {
                (format!("HSET {key} {name} {}", value(&mut self.random)), Expected::Integer("0"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_added_member_is_removed_by_the_next_command() {
        let mut commands = Commands::new(Workload::SaddSrem, 100, 7, 1);
        let add = String::from_utf8(commands.next().0).unwrap();
        assert!(!commands.is_balanced());
        assert_eq!(commands.next().0, add.replace("SADD", "SREM").into_bytes());
        assert!(commands.is_balanced());
    }

    #[test]
    fn the_reads_cover_every_element() {
        let reads: Vec<_> = Type::Hash.reads(FILL_BATCH + 1).flatten().collect();
        assert_eq!(reads[1_000..], [encode("HGET Hash:1001 name000000001000")]);
    }

    #[test]
    fn the_last_batch_fills_the_remainder() {
        let batches: Vec<_> = Type::Set.fill(FILL_BATCH + 1).collect();
        assert_eq!(batches[1..], [encode("SADD Set:1001 name000000001000")]);
    }
}
