//! Pure. How a command uses its keys. Each row of the table states these properties, and the
//! methods here refine them for the commands whose options change them.

use super::{CommandSpec, Id, Kind, Spread};
use crate::Command;

/// The columns that a command on keys must state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Properties {
    pub(super) family: Option<Family>,
    pub(super) reads: Reads,
    pub(super) reply: ReplySize,
    pub(super) access: Access,
    pub(super) caching: Caching,
    pub(super) growth: Growth,
    pub(super) change: Change,
    pub(super) dependence: Dependence,
}

impl Properties {
    pub(super) const WITHOUT_KEYS: Self = Self {
        family: None,
        reads: Reads::Values,
        reply: ReplySize::Long,
        access: Access::Touches,
        caching: Caching::Cacheable,
        growth: Growth::None,
        change: Change::Content,
        dependence: Dependence::Independent,
    };
}

/// The group of commands that one module implements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    /// Commands on keys of any type.
    Generic,
    /// Strings, including counters and bitmaps.
    String,
    /// Hashes, and the TTLs of their fields.
    Hash,
    /// Lists.
    List,
    /// Sets.
    Set,
    /// Sorted sets, including geospatial indexes.
    SortedSet,
    /// Streams and their consumer groups.
    Stream,
    /// HyperLogLogs.
    HyperLogLog,
    /// JSON documents.
    Json,
    /// Scripts and functions, which call the commands of the other families.
    Script,
}

/// What a command is expected to read. A wrong prediction costs a transaction another round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reads {
    /// It overwrites its keys without reading them.
    Nothing,
    /// Only the type, length or TTL of each key.
    Headers,
    /// The value of the first key, and the headers of the others.
    FirstValue,
    /// The header of the first key, and the values of the others.
    LaterValues,
    /// The value of each key.
    Values,
}

/// How much of a record a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Extent {
    /// Nothing: the key is only locked, for a write that does not read it.
    Nothing,
    /// The header. A shard may add a small value.
    Header,
    /// The header and the value.
    Whole,
}

/// Whether a reply is known to be small, so that a shard need not reserve room for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ReplySize {
    /// It holds only a status or numbers.
    Short,
    /// It is not known to be short. This is always safe.
    Long,
}

/// Whether a read counts as an access for eviction, as in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Touches,
    Inspects,
}

/// What `COMMAND` tells clients about caching the reply of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caching {
    /// Nothing forbids it.
    Cacheable,
    /// The reply can change while the key does not.
    Nondeterministic,
    /// The command has to reach the server each time.
    Uncacheable,
}

/// What a write can add to the stored data. This decides whether it may run on a full disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Growth {
    /// Nothing, so it may always run.
    None,
    /// Only what it takes to consume or move existing data. It may use a part of the reserve.
    Incidental,
    /// New data.
    Data,
}

/// What a command changes in the keys that it writes, from the least visible to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The consumers and deliveries of an existing stream. This gives no reader more to read.
    Deliveries,
    /// The consumer groups of an existing stream. As in Redis, WATCH ignores this too.
    Groups,
    /// Anything, including whether the key exists.
    Content,
}

/// Whether the effect of a write depends on prior values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dependence {
    /// It does not, so a transaction that has to be split among the shards may contain it.
    Independent,
    /// It may. This is always safe.
    Dependent,
}

impl CommandSpec {
    /// The family of a command on keys, or `None` for any other command.
    #[inline]
    pub const fn family(&self) -> Option<Family> {
        self.properties.family
    }

    /// How much `command` is expected to read of its key with this index.
    pub fn extent(&self, command: &Command, index: usize) -> Extent {
        if self.is_set_with(command, &["GET", "IFEQ", "IFNE"]) {
            return Extent::Whole;
        }
        if self.is_set_with(command, &["NX", "XX", "KEEPTTL"]) {
            return Extent::Header;
        }
        match (self.properties.reads, index) {
            (Reads::Nothing, _) => Extent::Nothing,
            (Reads::Headers, _) | (Reads::FirstValue, 1..) | (Reads::LaterValues, 0) => {
                Extent::Header
            }
            (Reads::Values | Reads::FirstValue | Reads::LaterValues, _) => Extent::Whole,
        }
    }

    /// Whether the reply to `command` is known to hold only a status or numbers.
    pub fn has_short_reply(&self, command: &Command) -> bool {
        self.properties.reply == ReplySize::Short && !self.is_set_with(command, &["GET"])
    }

    /// Whether the command counts as an access to its keys, which delays their eviction.
    #[inline]
    pub const fn touches_keys(&self) -> bool {
        matches!(self.properties.access, Access::Touches)
    }

    pub(crate) const fn caching(&self) -> Caching {
        self.properties.caching
    }

    /// What `command` can add to the stored data.
    #[inline]
    pub fn growth(&self, command: &Command) -> Growth {
        let is_removal = self.id == Id::XGroup
            && (command.arg_is(1, "DESTROY") || command.arg_is(1, "DELCONSUMER"));
        if is_removal { Growth::None } else { self.properties.growth }
    }

    /// Whether the command only removes or moves keys or elements. Changing a TTL does not count.
    #[inline]
    pub const fn removes_data(&self) -> bool {
        let changes_ttl =
            matches!(self.id, Id::Expire | Id::ExpireAt | Id::PExpire | Id::PExpireAt | Id::GetEx)
                || matches!(self.id, Id::Persist | Id::HPersist);
        matches!((self.kind, self.properties.growth), (Kind::Write, Growth::None))
            && !changes_ttl
            && !self.is_script()
    }

    /// What `command` changes in the keys that it writes.
    #[inline]
    pub fn change(&self, command: &Command) -> Change {
        let creates_stream = self.id == Id::XGroup && has_option(command, 5, &["MKSTREAM"]);
        if creates_stream { Change::Content } else { self.properties.change }
    }

    /// Whether `command` may be part of a transaction that is split among the shards.
    pub fn is_independent(&self, command: &Command) -> bool {
        self.properties.dependence == Dependence::Independent
            && self.spread != Spread::Together
            && !self.is_set_with(command, &["NX", "XX", "GET", "IFEQ", "IFNE"])
    }

    fn is_set_with(&self, command: &Command, options: &[&str]) -> bool {
        self.id == Id::Set && has_option(command, 3, options)
    }
}

/// Whether an argument from position `first` on is one of `options`.
fn has_option(command: &Command, first: usize, options: &[&str]) -> bool {
    (first..command.len()).any(|at| options.iter().any(|option| command.arg_is(at, option)))
}
