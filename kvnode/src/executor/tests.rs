mod attempt;
mod barrier;
mod capture;
mod check;
mod cold;
mod colocation;
mod control;
mod eviction;
mod exec;
mod expiry;
mod field_ttls;
mod flush;
mod handoff;
mod journal;
mod large_values;
mod notifications;
mod paged_strings;
mod pages;
mod quotas;
mod range;
mod reach;
mod receipts;
mod rename;
mod replies;
mod scanned;
mod script;
mod semantics;
mod spilling;
mod stopping;
mod tag_migration;
mod traffic;
mod transactions;

use std::sync::Arc;
use std::time::Duration;

use ::handoff::{ClusterId, HandoffId, Incarnation, Shard};
use commands::ShardSession;
use engine::{FaultyEngine, Lease};
use prometheus_client::registry::Registry;
use resp::Command;
use resp::redis::{Reply, ServerInfo};
use ring::{HashTags, KeyHash, Point, RangeSet, RingRange};
use router_protocol::{Header, RequestContext, exec};
use shard_api::RangeClaim;
use shell::clock::TestClock;
use store::{Durability, Record, Store, StoreConfig};
use tempfile::TempDir;
use tokio::sync::oneshot;

use super::*;
use semantics::show;

const START_MS: u64 = 1 << 40;
const LIMITS: ExecutorLimits = ExecutorLimits {
    documents: None,
    closed: router_protocol::settings::Closed::NONE,
    pages_strings: false,
    max_value_bytes: 1 << 20,
    max_reply_bytes: 1 << 20,
    max_pending_bytes: 1 << 20,
    max_atomic_bytes: 1 << 24,
    max_working_bytes: 512 << 20,
    // Unoptimized code takes longer than the real limit to reach some of the others.
    max_transaction_time: std::time::Duration::from_secs(600),
};

/// An executor over an in-memory store, with one router session and one client session.
struct Fixture {
    executor: Executor,
    store: Store,
    engine: Arc<FaultyEngine>,
    client: ShardSession,
    router: ShardSession,
    time: Arc<TestClock>,
    _dir: TempDir,
}

fn session() -> ShardSession {
    ShardSession::new(resp::redis::Session::new(1, "client:1".into(), "node:1".into(), 0))
}

impl Fixture {
    fn new() -> Self {
        Self::at(START_MS)
    }

    /// Creates a shard that serves the whole ring, with its clock set to `unix_ms`.
    fn at(unix_ms: u64) -> Self {
        Self::on(Arc::default(), unix_ms)
    }

    fn on(engine: Arc<FaultyEngine>, unix_ms: u64) -> Self {
        let config = StoreConfig::small(Durability::Always);
        let on_failure = Arc::new(|error: &_| panic!("the store failed: {error}"));
        let store = Store::with_engine(Arc::clone(&engine) as Arc<_>, config, on_failure);
        Self::with_store(store.expect("a store"), engine, unix_ms)
    }

    fn with_store(store: Store, engine: Arc<FaultyEngine>, unix_ms: u64) -> Self {
        let (dir, time) = (TempDir::new().expect("a directory"), Arc::new(TestClock::default()));
        time.advance(unix_ms);
        let wall = Arc::clone(&time) as Arc<_>;
        let clock = HybridClock::open(dir.path(), &store, wall).expect("a clock");
        let shard = Shard { name: "kv-0".into(), incarnation: Incarnation(7) };
        let identity = Identity { cluster: ClusterId(9), shard };
        let metrics = Arc::new(Metrics::register(&mut Registry::default()));
        let writer = store.writer().expect("the writer");
        let executor = Executor::new(writer, clock, identity, LIMITS, metrics);
        let (client, mut router) = (session(), session());
        router.is_router = true;
        let mut fixture = Self { executor, store, engine, client, router, time, _dir: dir };
        fixture.publish(&serving());
        fixture
    }

    fn limits(&mut self) -> &mut ExecutorLimits {
        &mut self.executor.state.limits
    }

    /// Sends a control request and returns its response.
    fn control<T>(&mut self, request: impl FnOnce(oneshot::Sender<T>) -> ControlRequest) -> T {
        let (sender, mut response) = oneshot::channel();
        self.executor.control(request(sender));
        response.try_recv().expect("an immediate response")
    }

    fn publish(&mut self, range_table: &RangeTable) -> BatchNo {
        let range_table = range_table.clone();
        self.control(|applied| ControlRequest::Publish { range_table, applied })
    }

    fn open_capture(&mut self, ranges: RangeSet, limit_bytes: usize) -> Arc<CaptureQueue> {
        let queue =
            Arc::new(CaptureQueue::new(limit_bytes, &shell::memory::MemoryBudget::unlimited()));
        let (id, copy) = (HandoffId(1), Arc::clone(&queue));
        self.control(|opened| ControlRequest::OpenCapture { id, ranges, queue: copy, opened });
        queue
    }

    fn run(&mut self, line: &str) -> CommandOutcome {
        let command = command(line);
        let transaction = self.client.client.end_transaction(&command);
        let command = transaction.map_or(command, |transaction| exec(&transaction));
        self.executor.execute(&mut self.client, &command, Prefetch::NotStarted, ServerInfo::default)
    }

    fn run_as_router(&mut self, line: &str) -> CommandOutcome {
        self.executor.execute(
            &mut self.router,
            &command(line),
            Prefetch::NotStarted,
            ServerInfo::default,
        )
    }

    /// Overwrites a stored record with raw bytes; see [`FaultyEngine::corrupt`].
    fn damage(&self, key: &[u8], record: &'static [u8]) {
        self.engine.corrupt(RecordKey::new(key).as_bytes(), record).unwrap();
    }

    fn reply(&mut self, line: &str) -> Reply {
        reply_of(self.run(line)).0
    }

    /// Runs a command and formats its reply with [`show`].
    fn call(&mut self, line: &str) -> String {
        show(&self.reply(line))
    }

    fn call_command(&mut self, command: &Command) -> String {
        show(
            &reply_of(self.executor.execute(
                &mut self.client,
                command,
                Prefetch::NotStarted,
                ServerInfo::default,
            ))
            .0,
        )
    }

    fn call_as_router(&mut self, line: &str) -> String {
        show(&reply_of(self.run_as_router(line)).0)
    }

    /// Runs a command and returns the batch that its reply depends on.
    fn batch_of(&mut self, line: &str) -> BatchNo {
        reply_of(self.run(line)).1
    }

    /// Seals the open batch and waits until it is released.
    fn sync(&mut self) {
        let batch = self.executor.seal(BlockingLimit::None);
        self.store.sync().expect("synced");
        while batch.is_some_and(|batch| batch > self.executor.released_batch()) {
            std::thread::yield_now();
        }
    }

    fn stored(&self, key: &str) -> Option<Record> {
        self.store.get(&RecordKey::new(key.as_bytes())).expect("read")
    }
}

/// Splits a line at spaces; `''` is an empty argument.
fn command(line: &str) -> Command {
    let args: Vec<_> = line.split(' ').map(|arg| arg.trim_matches('\'')).collect();
    Command::new(&args)
}

fn reply_of(outcome: CommandOutcome) -> (Reply, BatchNo) {
    match outcome {
        CommandOutcome::Reply(reply, batch)
        | CommandOutcome::ReplyWhenDurable(reply, batch)
        | CommandOutcome::ReplyLazily(reply, batch) => (reply, batch),
        other => panic!("not a reply: {other:?}"),
    }
}

fn serving() -> RangeTable {
    let mut range_table = RangeTable::waiting("");
    (range_table.admission, range_table.hash_tags) = (Admission::Admitted, HashTags::On);
    range_table.version = ring::ClusterVersion::NEWEST;
    range_table.ranges.insert(RingRange::FULL, RangeClaim { epoch: 1, frozen: false });
    range_table
}

/// The range that contains only the key's point.
fn range_of(key: &str) -> RingRange {
    let point = RecordKey::new(key.as_bytes()).point();
    RingRange::new(point, point).expect("one point")
}

/// Serves the whole ring, except that the key's point is frozen.
fn frozen(key: &str) -> RangeTable {
    let mut range_table = serving();
    range_table.ranges.insert(range_of(key), RangeClaim { epoch: 1, frozen: true });
    range_table
}

/// Serves the whole ring, except that the key's point is not owned.
fn without(key: &str) -> RangeTable {
    let mut range_table = serving();
    range_table.ranges.remove(&range_of(key).into());
    range_table
}

fn range_text(range: RingRange) -> String {
    format!("{} {}", range.start(), range.last())
}
