//! Shell. A shard without sockets or a disk store, which `testing/hot-paths` uses to measure the
//! executor, the writer and the formats. Only its clock uses a file.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use commands::ShardSession;
use engine::MemoryEngine;
use handoff::{ClusterId, Incarnation, Shard};
use net::link::LENGTH_BYTES;
use prometheus_client::registry::Registry;
use receipts::{Acknowledgement, SessionId};
use resp::redis::{Reply, ServerInfo};
use resp::{Command, Protocol};
use ring::{ClusterVersion, HashTags, Point, RingRange};
use router_protocol::{HEADER_BYTES, Header, RequestContext};
use shard_api::RangeClaim;
use shell::clock::Clock;
use store::{BlockingLimit, Durability, HybridClock, RecordKey, Store, StoreConfig};
use tokio::sync::oneshot;

use crate::executor::{
    Admission, CommandOutcome, ControlRequest, Executor, ExecutorLimits, Identity, Prefetch,
    RangeTable,
};
use crate::metrics::Metrics;
use crate::transfer::ToTarget;

/// About the number of ranges that a real shard owns.
const N_RANGES: u128 = 128;
/// The key accesses of a busy shard in one sampling interval. An idle shard samples every access.
const N_ACCESSES: usize = 200_000;
/// A router acknowledges every 100 ms, so this is far more often than under load.
const REQUESTS_PER_ACKNOWLEDGEMENT: u64 = 1_024;
const UNIX_MS: u64 = 1_700_000_000_000;

/// A shard that owns the whole ring, split into many ranges, with one router session.
pub struct BenchShard {
    executor: Executor,
    session: ShardSession,
    output: BytesMut,
}

impl BenchShard {
    /// Creates a shard with its clock file in `directory`, which must be empty.
    ///
    /// # Panics
    /// If the directory cannot be read.
    #[must_use]
    pub fn new(directory: &Path) -> Self {
        let engine = Arc::new(MemoryEngine::default());
        let config = StoreConfig::small(Durability::EverySec);
        let store = Store::without_thread(engine, config);
        let wall = Arc::new(FixedClock);
        let clock = HybridClock::open(directory, &store, wall).expect("a clock");
        let shard = Shard { name: "kv-0".into(), incarnation: Incarnation(1) };
        let identity = Identity { cluster: ClusterId(1), shard };
        let limits = ExecutorLimits {
            pages_strings: true,
            documents: None,
            closed: router_protocol::settings::Closed::NONE,
            max_value_bytes: 1 << 24,
            max_reply_bytes: 1 << 24,
            max_pending_bytes: 1 << 26,
            max_atomic_bytes: 1 << 24,
            max_working_bytes: 512 << 20,
            max_transaction_time: scripting::DEFAULT_TIME_LIMIT,
        };
        let metrics = Arc::new(Metrics::register(&mut Registry::default()));
        let writer = store.writer().expect("a new store has its writer");
        let mut executor = Executor::new(writer, clock, identity, limits, metrics);
        executor.expect_accesses(N_ACCESSES);
        executor.reset_random();
        let (applied, _reply) = oneshot::channel();
        executor.control(ControlRequest::Publish { range_table: range_table(), applied });
        let client = resp::redis::Session::new(1, "router:1".into(), "node:1".into(), 0);
        let mut session = ShardSession::new(client);
        session.is_router = true;
        let mut shard = Self { executor, session, output: BytesMut::new() };
        shard.acknowledge();
        shard
    }

    /// Opens the router's session, or acknowledges all replies so far.
    fn acknowledge(&mut self) {
        let (session, number) = (SessionId(1), self.session.n_requests);
        let request = Acknowledgement { session, number, unanswered: number, awaits_commit: false };
        assert!(self.run_request(&request.command()), "the shard accepts the session");
    }

    /// Runs a command and encodes its reply. Returns `false` for an error, a null or no reply.
    pub fn run(&mut self, command: &Command) -> bool {
        if self.session.n_requests.is_multiple_of(REQUESTS_PER_ACKNOWLEDGEMENT) {
            self.acknowledge();
        }
        self.run_request(command)
    }

    /// Encodes the header that a router sends with a command on one key.
    #[must_use]
    pub fn header_of(command: &Command) -> [u8; HEADER_BYTES] {
        let point = range_table().key_hash(0).point(command.arg(1).unwrap_or_default());
        Header { point, is_key_point: true, ..Header::new(RequestContext::anonymous(0)) }.encode()
    }

    /// Like [`Self::run`], but first decodes the command's header.
    pub fn run_routed(&mut self, mut header: &[u8], command: &Command) -> bool {
        self.session.header = Header::decode(&mut header);
        self.run(command)
    }

    #[inline]
    fn run_request(&mut self, command: &Command) -> bool {
        self.session.request_number = self.session.n_requests;
        self.session.n_requests += 1;
        let (CommandOutcome::Reply(reply, _)
        | CommandOutcome::ReplyLazily(reply, _)
        | CommandOutcome::ReplyWhenDurable(reply, _)) = self.executor.execute(
            &mut self.session,
            command,
            Prefetch::NotStarted,
            ServerInfo::default,
        )
        else {
            return false;
        };
        self.output.clear();
        reply.encode(&mut self.output, Protocol::Resp2);
        std::hint::black_box(&self.output);
        !matches!(reply, Reply::Error(_) | Reply::Null)
    }

    /// The last reply, encoded in RESP2.
    #[must_use]
    pub fn reply(&self) -> &[u8] {
        &self.output
    }

    /// Makes the shard issue the same tickets again, so that a transaction can be replayed.
    pub const fn reset_random(&mut self) {
        self.executor.reset_random();
    }

    /// Seals the open batch, which commits immediately.
    pub fn seal(&mut self) {
        self.executor.seal(BlockingLimit::None);
    }
}

/// Adjacent ranges get different epochs, so that they are not merged.
fn range_table() -> RangeTable {
    let width = u128::MAX / N_RANGES + 1;
    let range = |n: u128| {
        let start = n * width;
        RingRange::new(Point(start), Point(start + (width - 1))).map(|range| {
            (range, RangeClaim { epoch: if n.is_multiple_of(2) { 1 } else { 2 }, frozen: false })
        })
    };
    RangeTable {
        admission: Admission::Admitted,
        ring_epoch: 2,
        hash_tags: HashTags::On,
        version: ClusterVersion::NEWEST,
        ranges: (0..N_RANGES).filter_map(range).collect(),
        ..RangeTable::waiting("")
    }
}

struct FixedClock;

impl Clock for FixedClock {
    fn unix_ms(&self) -> u64 {
        UNIX_MS
    }

    fn monotonic(&self) -> Duration {
        Duration::ZERO
    }
}

/// A handoff frame that carries records.
pub struct Chunk(ToTarget);

impl Chunk {
    /// Creates a chunk from encoded records.
    #[must_use]
    pub fn new(records: Vec<(RecordKey, Bytes)>) -> Self {
        Self(ToTarget::Chunk(records))
    }

    /// Encodes the chunk in its wire format.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        self.0.encode()
    }

    /// Decodes a frame and returns its number of records, or 0 if it is not a chunk.
    #[must_use]
    pub fn n_records(sent: &Bytes) -> usize {
        match ToTarget::decode(sent.slice(LENGTH_BYTES..)) {
            Ok(ToTarget::Chunk(records)) => std::hint::black_box(records).len(),
            _ => 0,
        }
    }
}
