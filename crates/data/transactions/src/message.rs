//! Pure. The requests that a router sends to shards during a transaction, and their responses.

use bytes::Bytes;
use commands::{Change, Entry, Growth, Value};
use resp::Command;
pub use resp::commands::Extent;
use resp::redis::{EventClasses, ScanOptions};
use ring::{DatabaseSet, Point, RingRange};
use router_protocol::RequestContext;
use store::{RecordHeader, RecordKey};

use crate::nominations::Candidate;

/// The keys of a [`Listed`] end with the one that takes them past this many bytes.
pub const MAX_LISTED_BYTES: usize = 64 << 10;

/// The random ID of one attempt at a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionId(pub u64);

/// A random proof that an attempt has held its locks on one shard without interruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// Decides conflicts: the lesser value is older, and wins. All attempts of a transaction share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Priority {
    /// When the first attempt started, in Unix microseconds.
    pub started_micros: u64,
    /// A random number that breaks ties.
    pub nonce: u64,
}

/// Whom a lock excludes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LockMode {
    /// Nobody. A write or an exclusive lock revokes it, so it is only for reading.
    Soft,
    /// Writers. Like a soft lock, it is only for reading, and ends when its key expires.
    Shared,
    /// Everyone else.
    Exclusive,
}

/// How a request uses the keys of some databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Access {
    /// The databases of its keys.
    pub databases: DatabaseSet,
    /// Whether it may write any of those keys.
    pub writes: bool,
}

/// A lock on all the keys that a shard has in some databases, including those that are missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseLock {
    /// Which databases.
    pub databases: DatabaseSet,
    /// Whether it excludes readers as well as writers.
    pub is_exclusive: bool,
}

impl DatabaseLock {
    pub(crate) fn excludes(self, access: Access) -> bool {
        (self.is_exclusive || access.writes) && !(self.databases & access.databases).is_empty()
    }

    pub(crate) const fn access(self) -> Access {
        Access { databases: self.databases, writes: self.is_exclusive }
    }
}

/// How a key stands with the blocked clients that wait for it (ADR 31).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precedence {
    /// A write may wake some.
    Waiting,
    /// Some have been woken. Only pushes may pass them.
    Woken,
    /// Pushes wait too, because other commands have waited for long.
    Draining,
    /// All have had their turn, and only pushes still wait.
    Yielding,
}

/// What a command means to the blocked clients that wait for one of its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// It is the attempt of such a client, or cannot take anything from one.
    Waiter,
    /// It only adds elements.
    Push,
    /// It is a push whose request may also contain a rival, and so must run when rivals may.
    MixedPush,
    /// It may see or remove what they should get.
    Rival,
}

impl Role {
    /// The role of the same command in a request that `may_have_rival` commands.
    #[must_use]
    pub fn within(self, may_have_rival: impl FnOnce() -> bool) -> Self {
        if self == Self::Push && may_have_rival() { Self::MixedPush } else { self }
    }
}

impl Precedence {
    /// Whether a command may run now.
    pub fn admits(self, role: Role) -> bool {
        let waits = match self {
            Self::Waiting => false,
            Self::Woken => role == Role::Rival,
            Self::Draining => role != Role::Waiter,
            Self::Yielding => role == Role::Push,
        };
        !waits || planted::is(planted::Bug::CommandsPassWaiters)
    }
}

/// A pub/sub command or an encoded keyspace event, with the context of the request that has caused
/// it. The steps of a batch serve many clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PubSubCommand {
    /// Selects the channels that the command can reach.
    pub context: RequestContext,
    /// The command.
    pub command: Command,
}

/// The written keys that have an [origin](RequestContext::origin), each with the ID of that client,
/// in ascending order. A key has one only if nothing else in its batch has changed it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origins(pub Vec<(Point, u64)>);

impl Origins {
    /// The origin of the write to the key at `point`, or 0.
    pub fn of(&self, point: Point) -> u64 {
        let index = self.0.binary_search_by_key(&point, |(point, _)| *point).ok();
        index.and_then(|index| self.0.get(index)).map_or(0, |(_, client)| *client)
    }

    /// Those in the slots that `includes` accepts.
    pub(crate) fn in_slots(&self, includes: impl Fn(&Point) -> bool) -> Self {
        Self(self.0.iter().copied().filter(|(point, _)| includes(&slot_of(*point))).collect())
    }
}

/// Locks keys, renews the attempt's ticket, and fetches what the commands need.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lock {
    /// The ticket from the attempt's previous request to this shard, if there was one.
    pub ticket: Option<Ticket>,
    /// The transaction's age.
    pub priority: Priority,
    /// The same in all requests of an attempt.
    pub mode: LockMode,
    /// The keys to lock, which may be missing or already locked by this attempt.
    pub keys: Vec<(RecordKey, Extent)>,
    /// Keys whose current WATCH version is wanted. They are locked too.
    pub watched: Vec<RecordKey>,
    /// Pages of collections whose heads are locked.
    pub pages: Vec<RecordKey>,
    /// Pub/sub commands whose reply is wanted. The shard publishes nothing.
    pub queries: Vec<PubSubCommand>,
    /// The most that the response may carry, in bytes. The router has reserved that much memory.
    pub max_bytes: usize,
    /// See [`LockOptions`].
    pub options: LockOptions,
}

/// The optional parts of a [`Lock`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockOptions {
    /// The keys that an exclusive attempt locks as shared, in ascending order. Asking for one again
    /// without listing it here upgrades its lock.
    pub shared: Vec<Point>,
    /// The sender, if it takes part in nominations.
    pub candidate: Option<Candidate>,
    /// Whether the attempt only checks if a write has anything to do, so that its lookups are
    /// neither hits nor misses.
    pub is_tentative: bool,
    /// Whether locking a key does not count as an access for eviction. It is sent only from cluster
    /// version 0.6.
    pub is_no_touch: bool,
    /// Whether a request has been waiting for woken clients, so that pushes must not pass it
    /// forever. It is sent only from cluster version 0.6.
    pub is_delayed: bool,
    /// A lock on whole databases, and the ranges that the shard must serve for as long as that is
    /// held. It needs cluster version 0.6.
    pub databases: Option<(DatabaseLock, Vec<RingRange>)>,
}

impl Lock {
    /// How the key at `point` is to be locked.
    #[inline]
    pub fn mode_of(&self, point: Point) -> LockMode {
        let is_shared = self.options.shared.binary_search(&point).is_ok();
        if is_shared { self.mode.min(LockMode::Shared) } else { self.mode }
    }

    /// The lock that it wants on whole databases.
    pub fn database_lock(&self) -> Option<DatabaseLock> {
        self.options.databases.as_ref().map(|(lock, _)| *lock)
    }

    pub(crate) fn access(&self) -> Access {
        let keys = self.keys.iter().map(|(key, _)| key).chain(&self.watched);
        Access {
            databases: keys.filter_map(RecordKey::database).collect(),
            writes: self.points().any(|point| self.mode_of(point) == LockMode::Exclusive),
        }
    }

    /// The points of the keys to lock, which may repeat.
    pub fn points(&self) -> impl Iterator<Item = Point> {
        self.keys.iter().map(|(key, _)| key).chain(&self.watched).map(RecordKey::point)
    }
}

/// A record or a page as its shard has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fetched {
    /// It was not read; see [`Extent::Nothing`].
    Unread,
    /// It does not exist, or has expired.
    Missing,
    /// Its value was not requested, or did not fit into the response.
    Header(RecordHeader),
    /// The whole record.
    Whole(Entry),
    /// It cannot be read. Holds the error for the commands that need it.
    Damaged(Bytes),
}

/// The response to a [`Lock`] that got all its locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// What the attempt's later requests to this shard must present.
    pub ticket: Ticket,
    /// The shard's time, in Unix microseconds. No earlier request on the shard had a later one.
    pub now_micros: u64,
    /// The most that the shard's disk currently admits.
    pub max_growth: Growth,
    /// One for each of [`Lock::keys`].
    pub records: Vec<Fetched>,
    /// One for each of [`Lock::watched`].
    pub versions: Vec<i64>,
    /// One for each of [`Lock::pages`].
    pub pages: Vec<Fetched>,
    /// One encoded reply for each of [`Lock::queries`].
    pub answers: Vec<Bytes>,
    /// The shard's setting `notify-keyspace-events`.
    pub notified_classes: EventClasses,
}

/// Selects the keys of a listing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Filter {
    /// Their database.
    pub database: u8,
    /// The MATCH and TYPE options of SCAN, with their values.
    pub options: Vec<Bytes>,
    /// Whether only the number of the database's keys is wanted.
    pub only_counts: bool,
}

impl Filter {
    /// Parses the options.
    ///
    /// # Errors
    /// Returns the text of the error reply if one is invalid.
    pub fn scan_options(&self) -> Result<ScanOptions, &'static str> {
        let scan = Command::new(&[&["SCAN".into()], &self.options[..]].concat());
        ScanOptions::parse(&scan, 1).map(|(options, _)| options)
    }
}

/// Lists keys, which only a [`DatabaseLock`] keeps from changing. The shard stops after a few
/// milliseconds, or at an intent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct List {
    /// Which keys.
    pub filter: Filter,
    /// Ranges that the shard serves, in ascending order.
    pub ranges: Vec<RingRange>,
    /// About how many of the database's keys to examine at most.
    pub max_keys: usize,
}

/// The response to a [`List`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Listed {
    /// The matching keys.
    pub keys: Vec<RecordKey>,
    /// How many of the database's keys were examined, whether or not they match.
    pub n_examined: usize,
    /// Where the shard has stopped, unless it has finished all ranges.
    pub next: Option<Point>,
}

/// A change to a locked key, or to a page of its collection. The owner assigns the version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Write {
    /// Replaces the record.
    Put {
        /// The new value.
        value: Value,
        /// The new expiry time, in Unix milliseconds.
        expiry_ms: Option<u64>,
        /// What waiters and WATCH see of it.
        change: Change,
    },
    /// Changes only the expiry time, in Unix milliseconds, of a record that was live when locked.
    SetExpiry(Option<u64>),
    /// Removes the record.
    Remove,
}

/// How an attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// Its intents must be applied.
    Committed,
    /// Its intents must be discarded.
    Aborted,
}

/// One step of an attempt. It travels with the attempt's [`TransactionId`]. A slot is named by its
/// first point.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    /// See [`Lock`].
    Lock(Lock),
    /// See [`List`].
    List(List),
    /// Confirms the locks, stores the writes as intents, and frees the keys that were only read.
    Prepare {
        /// The ticket, which this step consumes.
        ticket: Ticket,
        /// The slot that will hold the decision.
        home: Point,
        /// This shard's writes. Without any, the step stores nothing.
        writes: Vec<(RecordKey, Write)>,
        /// What the writes add to the disk.
        growth: Growth,
    },
    /// Confirms the locks of the home shard and applies its writes, which commits the attempt.
    Commit {
        /// The ticket, which this step consumes.
        ticket: Ticket,
        /// The slot that holds the decision.
        home: Point,
        /// This shard's writes.
        writes: Vec<(RecordKey, Write)>,
        /// What the writes add to the disk.
        growth: Growth,
        /// The slots that have intents. Without any, no decision is stored.
        slots: Vec<Point>,
        /// The commands that publish the transaction's messages, and its encoded keyspace events.
        messages: Vec<PubSubCommand>,
        /// The origins of this shard's writes.
        origins: Origins,
    },
    /// Applies or discards the intents in some slots, and drops the attempt's ticket.
    Finish {
        /// Which of the two.
        outcome: Outcome,
        /// The slots, all of which the shard must own.
        slots: Vec<Point>,
        /// The origins of the writes in those slots. A router that recovers the attempt has none.
        origins: Origins,
    },
    /// Deletes the decision, once no intent is left.
    Forget {
        /// The slot that holds it.
        home: Point,
    },
    /// Revokes the attempt's ticket on its home shard, and asks for the decision.
    Resolve {
        /// The slot that may hold it.
        home: Point,
    },
}

impl Request {
    /// The points that a shard must serve to execute this step. Keys that were locked earlier are
    /// not among them: the ticket ends when their range stops being served.
    pub fn points(&self) -> impl Iterator<Item = Point> {
        let lock = if let Self::Lock(lock) = self { Some(lock) } else { None };
        let writes = match self {
            Self::Prepare { writes, .. } | Self::Commit { writes, .. } => writes.as_slice(),
            _ => &[],
        };
        let slots = match self {
            Self::Commit { home, slots, .. } if !slots.is_empty() => std::slice::from_ref(home),
            Self::Forget { home } | Self::Resolve { home } => std::slice::from_ref(home),
            Self::Finish { slots, .. } => slots.as_slice(),
            _ => &[],
        };
        lock.into_iter()
            .flat_map(|lock| lock.points().chain(lock.pages.iter().map(RecordKey::point)))
            .chain(writes.iter().map(|(key, _)| key.point()))
            .chain(slots.iter().copied())
    }

    /// What the disk must admit. The steps that end an attempt may always run.
    pub fn growth(&self) -> Growth {
        match self {
            Self::Prepare { growth, .. } | Self::Commit { growth, .. } => *growth,
            _ => Growth::None,
        }
    }
}

/// The name of the slot that contains `point`.
pub(crate) fn slot_of(point: Point) -> Point {
    point.slot().start()
}

/// A shard's response. Unavailable ranges and exceeded limits are ordinary error replies instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    /// The keys are locked.
    Granted(Grant),
    /// The same, and other clients must hear of writes to some of them.
    Awaited {
        /// The keys for which blocked clients wait. They may repeat.
        keys: Vec<(Point, Precedence)>,
        /// Whether a client caches one of the keys, so that replies must follow its invalidation.
        is_tracked: bool,
        /// As in [`Self::Granted`].
        grant: Grant,
    },
    /// Some keys were listed.
    Listed(Listed),
    /// The key at this point is taken or, without a point, a 0.3 shard is being backed up. The
    /// shard wakes the router, which asks again. The attempt keeps its earlier locks.
    Queued(Option<Point>),
    /// The ticket has ended, and the step had no effect. The router starts another attempt.
    Revoked,
    /// The step has taken effect.
    Done,
    /// Like `Done`, for a [`Request::Finish`] that has found intents and discarded them.
    Discarded,
    /// The attempt has committed, and may still have intents in these slots.
    Decided(Vec<Point>),
    /// The attempt has no decision, and will never get one.
    Undecided,
    /// The answer to a step of a unit.
    Unit(crate::unit_answers::Answer),
    /// The shard has no snapshot to spare, and has ended the lock.
    NoSnapshot,
    /// The step has had no effect, because the origin of a forwarded request has given up on it.
    Fenced,
    /// The encoded settlement of a session of forwarded requests, or `None` while an undecided vote
    /// has some of its receipts.
    Settled(Option<Bytes>),
}
