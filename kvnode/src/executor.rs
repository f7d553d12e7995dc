//! Shell. Executes all of a shard's commands, one at a time, on the data thread. A command's checks
//! therefore still hold when it writes, and ownership only changes between commands.

mod attempt;
mod barrier;
mod broker;
mod capture;
mod check;
mod clock_step;
mod control;
mod exec;
mod garbage;
mod handshake;
mod info;
mod internal;
mod keys;
mod limits;
mod listing;
mod missing_keys;
mod outcome;
mod pubsub;
mod range;
mod range_table;
mod rehearsal;
mod rename;
mod rename_index;
mod requests;
mod script;
mod tag_migration;
mod time_limit;
mod traffic;
mod transact;
mod transaction;
mod waiters;

use std::borrow::Cow;
use std::sync::Arc;

use ::barrier::Gate;
use handoff::{ClusterId, Shard};
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, Spread, lookup};
use resp::redis::{ScriptCache, ServerInfo, SlowLog, Unlisted, execute_server_command};
use ring::{DatabaseSet, RangeSet};
use shard_api::router_protocol::{RangeRefusal, parse_in};
use shell::clock::since_boot;
use shell::rng::{OsRng, Rng as _, SplitMix64};
use tokio::sync::watch;

pub(crate) use broker::Succession;
pub(crate) use capture::{CaptureQueue, CapturedWrite};
pub(crate) use garbage::{Collected, is_garbage};
pub(crate) use limits::{ExecutorLimits, MAX_TRANSACTION_TIME};
pub(crate) use outcome::{CommandOutcome, Hold};
pub(crate) use range::ChunkResult;
pub(crate) use range_table::{Admission, PublishedView, RangeTable};
pub(crate) use rehearsal::Rehearsal;
pub(crate) use rename::INTENTS_EXPIRY_MS;
pub(crate) use requests::{
    BarrierRequest, BegunHold, ControlRequest, ControlSender, OpenedCapture, ReplicaSample,
};
pub(crate) use transact::Prefetch;

use commands::{CommandError, Session};
use resp::redis::Reply;
use store::{BatchNo, BlockingLimit, Durability, HybridClock, RecordKey, Writer};

use crate::Access;
use crate::metrics::Metrics;
use broker::Broker;
use clock_step::ProvisionalTtls;
use keys::collect_keys;
use missing_keys::MissingKeys;
use outcome::NotRun;
use range_table::{Claims, Stats};
use rename_index::Renames;
use script::ScriptRunner;
use traffic::Traffic;
use transact::{Effects, Finished, Invocation};
use transaction::{Capture, OnCold, ShardData, Transaction};
use waiters::Waiters;

/// Capacity of the key buffer that is retained between commands.
const MAX_RETAINED_KEYS: usize = 1_024;
const NO_COMMAND_IN: &str = "ERR RINGKV.IN takes a database, then a command on keys";
const DISK_FULL: &str = "ERR disk full: only the volume's reserve is left, so writes that \
    grow the data are refused; enlarge the volume, add a shard, or delete keys (their space \
    is reclaimed within 30 seconds)";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The cluster that the volume belongs to.
    pub(crate) cluster: ClusterId,
    pub(crate) shard: Shard,
}

/// Checks and executes commands, and owns the store's writer.
pub(crate) struct Executor {
    data: ShardData,
    identity: Identity,
    access: Access,
    limits: ExecutorLimits,
    range_table: RangeTable,
    /// Holds commands while a snapshot is taken.
    gate: Gate<Claims>,
    captures: Vec<Capture>,
    renames: Renames,
    view: watch::Sender<PublishedView>,
    /// The ranges of `range_table`, for counting their keys.
    owned: watch::Sender<RangeSet>,
    metrics: Arc<Metrics>,
    traffic: Traffic,
    /// The newest batch with a write when the current interval of `traffic` started.
    sampled_batch: BatchNo,
    scripts: ScriptRunner,
    /// Scripts cached for directly connected clients.
    script_cache: ScriptCache,
    /// Whether the last command was of a kind that can be slow.
    may_have_been_slow: bool,
    /// The keys of the current command. A field, so that its allocation is reused.
    keys: Vec<RecordKey>,
}

impl Executor {
    pub(crate) fn new(
        writer: Writer,
        clock: HybridClock,
        identity: Identity,
        limits: ExecutorLimits,
        metrics: Arc<Metrics>,
    ) -> Self {
        let range_table = RangeTable::waiting("the shard is starting");
        let stats = Stats::default();
        let view = range_table.view(&identity.shard, 1, &stats);
        let view = watch::Sender::new(PublishedView::new(&view));
        Self {
            data: ShardData {
                writer,
                clock,
                provisional_ttls: ProvisionalTtls::default(),
                missing: MissingKeys::new(),
                stats,
                broker: Broker::default(),
                waiters: Waiters::default(),
                supports_collections: false,
                colocated: DatabaseSet::EMPTY,
                random: SplitMix64::new(OsRng.next_u64()),
            },
            identity,
            access: Access::default(),
            limits,
            range_table,
            gate: Gate::default(),
            captures: Vec::new(),
            renames: Renames::default(),
            view,
            owned: watch::Sender::default(),
            metrics,
            traffic: Traffic::new(),
            sampled_batch: 0,
            scripts: ScriptRunner::default(),
            script_cache: ScriptCache::default(),
            may_have_been_slow: false,
            keys: Vec::new(),
        }
    }

    /// Executes one command, or returns what the connection must do or wait for instead.
    pub(crate) fn execute(
        &mut self,
        session: &mut Session,
        command: &Command,
        prefetch: Prefetch,
        server_info: impl FnOnce() -> ServerInfo,
    ) -> CommandOutcome {
        let spec = lookup(command.name());
        if prefetch != Prefetch::AfterMiss {
            self.metrics.count_command(spec.map(|spec| spec.kind));
        }
        if session.client.is_restricted()
            && !self.is_handshake(spec)
            && let Some(reply) = session.client.intercept(command)
        {
            return CommandOutcome::Reply(reply, 0);
        }
        let Some(spec) = spec else { return run_unlisted(session, command) };
        let mut invocation = Invocation { database: session.client.database(), prefetch };
        let inner;
        let (command, spec) = if spec.id == Id::RingkvIn {
            let Some((database, found, spec)) = command_within(command) else {
                return error_reply(NO_COMMAND_IN);
            };
            invocation.database = database;
            inner = found;
            (&inner, spec)
        } else {
            (command, spec)
        };
        self.may_have_been_slow = spec.spread != Spread::One || spec.kind == Kind::Internal;
        if !spec.accepts_arg_count(command.len()) {
            return error_reply(spec.arity_error());
        }
        let outcome = match spec.kind {
            _ if !session.is_router && spec.id == Id::Watch => {
                self.watch(session, invocation, command, spec)
            }
            _ if !session.is_router && spec.is_script() => {
                let (command, _) =
                    self.script_cache.resolve(command.clone(), session.client.role());
                let spec = lookup(command.name()).unwrap_or(spec);
                self.run_keyed(session, invocation, &command, spec)
            }
            Kind::Read | Kind::Write => self.run_keyed(session, invocation, command, spec),
            Kind::Connection => {
                let check = |name: &[u8], given: &[u8]| self.access.check_password(name, given);
                match session.execute(spec.id, command, self.data.clock.expiry_now(), check) {
                    Ok(reply) if spec.id == Id::Quit => Ok(CommandOutcome::Close(reply)),
                    outcome => immediate_reply(outcome),
                }
            }
            Kind::Server if spec.id == Id::Script => {
                immediate_reply(self.script_cache.execute(command, scripting::check))
            }
            // Only routers keep a slow log.
            Kind::Server if spec.id == Id::SlowLog => {
                immediate_reply(SlowLog::default().execute(command))
            }
            Kind::Server => {
                let info = self.add_shard_info(server_info());
                immediate_reply(execute_server_command(spec.id, command, &info))
            }
            Kind::Range => Ok(CommandOutcome::RunInChunks(spec.id)),
            Kind::PubSub => self.run_pubsub(session, command, spec),
            Kind::Internal => self.run_internal(session, invocation, command, spec.id),
        };
        outcome.unwrap_or_else(|reason| self.resolve_not_run(session, reason))
    }

    /// Whether the last command may have been slow enough that the connection should yield.
    pub(crate) const fn may_have_been_slow(&self) -> bool {
        self.may_have_been_slow
    }

    fn run_keyed(
        &mut self,
        session: &Session,
        invocation: Invocation,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<CommandOutcome, NotRun> {
        let mut keys = std::mem::take(&mut self.keys);
        let outcome = self.run_with_key_buffer(&mut keys, session, invocation, command, spec);
        keys.clear();
        keys.shrink_to(MAX_RETAINED_KEYS);
        self.keys = keys;
        outcome
    }

    fn run_with_key_buffer(
        &mut self,
        keys: &mut Vec<RecordKey>,
        session: &Session,
        invocation: Invocation,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<CommandOutcome, NotRun> {
        self.check_admission(session)?;
        collect_keys(command, spec, self.range_table.key_hash(invocation.database), keys)?;
        let keys = keys.as_slice();
        self.check_keys(session, invocation.database, spec, keys)?;
        let limits = self.limits;
        let effects = if spec.is_script() { Effects::Staged } else { Effects::Direct };
        let Finished { result, depends_on } = self.transact(
            effects,
            invocation,
            session.blocked_ranges(),
            Some(keys),
            |transaction, guards, scripts| {
                if spec.is_script() {
                    scripts.run(command, spec, keys, transaction, guards, limits)
                } else {
                    Ok(transaction.run(command, spec, keys, limits)?)
                }
            },
        )?;
        Ok(CommandOutcome::Reply(result.unwrap_or_else(CommandError::into_reply), depends_on))
    }

    /// Starts a transaction for the shard's internal work at the given time. It writes directly and
    /// waits for the disk, so it needs no commit.
    fn transaction(&mut self, now_ms: u64) -> Transaction<'_> {
        let max_time = self.limits.max_transaction_time;
        Transaction::new(&mut self.data, &self.captures, now_ms, max_time, OnCold::Wait)
    }

    /// Runs every check that can stop a command, before any of it is applied.
    fn check_keys(
        &mut self,
        session: &Session,
        database: u8,
        spec: &CommandSpec,
        keys: &[RecordKey],
    ) -> Result<(), NotRun> {
        let is_write = spec.kind == Kind::Write;
        let n_checked = if planted::is(Bug::ScriptChecksFirstKey) { 1 } else { keys.len() };
        let guards = self.guards(session, database);
        for key in keys.iter().take(n_checked) {
            guards.check(key, is_write)?;
        }
        self.check_capacity(is_write && commands::may_grow_data(spec.id))
    }

    fn check_capacity(&mut self, grows: bool) -> Result<(), NotRun> {
        if grows && self.data.writer.store().is_disk_full() {
            return Err(DISK_FULL.into());
        }
        self.check_backlog()
    }

    /// Holds a command during a barrier, or while too many writes are uncommitted. Every command
    /// that writes passes through here.
    fn check_backlog(&mut self) -> Result<(), NotRun> {
        if let Some(deadline) = self.gate.held_until(since_boot) {
            return Err(NotRun::Barrier(deadline));
        }
        if self.has_backlog() { Err(NotRun::Backlog) } else { Ok(()) }
    }

    /// Whether the uncommitted writes exceed their limit, so that commands must wait.
    pub(crate) fn has_backlog(&mut self) -> bool {
        self.data.writer.pending_bytes() > self.limits.max_pending_bytes
    }

    /// Decides what happens to a command that did not run. If its range is unavailable, a router
    /// gets an immediate refusal and the range is blocked on its connection. Other clients are held
    /// if the range is only frozen.
    fn resolve_not_run(&self, session: &mut Session, reason: NotRun) -> CommandOutcome {
        let refusal = match reason {
            NotRun::Failed(error) => return error_reply(error.into_text()),
            NotRun::Backlog => return CommandOutcome::Hold(Hold::Backlog),
            NotRun::Cold(_) => return CommandOutcome::Hold(Hold::Read),
            NotRun::Barrier(deadline) => return CommandOutcome::Hold(Hold::Barrier(deadline)),
            NotRun::NoLease(lease, at) => return CommandOutcome::Hold(Hold::Lease(lease, at)),
            NotRun::CaptureFull(_, queue) if !session.is_router => {
                return CommandOutcome::Hold(Hold::CaptureFull(queue));
            }
            NotRun::CaptureFull(range, _) => RangeRefusal::Frozen(range),
            NotRun::Refused(refusal) => refusal,
        };
        if !session.is_router {
            let text = refusal.text_for_client();
            if matches!(refusal, RangeRefusal::Frozen(_)) {
                return CommandOutcome::Hold(Hold::RangeTable(text));
            }
            self.metrics.refused.inc();
            return error_reply(text);
        }
        self.metrics.refused.inc();
        session.block(refusal.range());
        error_reply(refusal.text_for_router())
    }

    /// Closes the open batch, unless empty, and submits it for commit; see [`Writer::seal`].
    pub(crate) fn seal(&mut self, blocking_limit: BlockingLimit) -> Option<BatchNo> {
        self.wake_waiters();
        self.data.writer.seal(blocking_limit)
    }

    /// Requests an fsync of all writes so far, and returns a watch of the newest durable batch.
    /// Returns `None` if every reply already waits for an fsync.
    pub(crate) fn request_sync(&mut self) -> Option<watch::Receiver<BatchNo>> {
        if self.data.writer.store().durability() == Durability::Always {
            return None;
        }
        self.seal(BlockingLimit::None);
        let store = self.data.writer.store();
        store.request_sync();
        Some(store.durable_watch())
    }

    /// The newest batch whose replies may be sent.
    pub(crate) fn released_batch(&self) -> BatchNo {
        self.data.writer.store().released()
    }

    pub(crate) fn has_open_writes(&self) -> bool {
        self.data.writer.last_batch() == self.data.writer.open_batch()
    }

    pub(crate) fn range_table(&self) -> &RangeTable {
        &self.range_table
    }

    pub(crate) fn released_watch(&self) -> watch::Receiver<BatchNo> {
        self.data.writer.store().released_watch()
    }

    pub(crate) const fn limits(&self) -> &ExecutorLimits {
        &self.limits
    }

    pub(crate) fn watch_view(&self) -> watch::Receiver<PublishedView> {
        self.view.subscribe()
    }

    pub(crate) fn watch_owned(&self) -> watch::Receiver<RangeSet> {
        self.owned.subscribe()
    }

    /// Samples keys as sparsely as after an interval with this many key accesses.
    pub(crate) fn expect_accesses(&mut self, n_accesses: usize) {
        self.traffic.expect_accesses(n_accesses);
    }
}

/// Handles a command that is not in the command table.
fn run_unlisted(session: &Session, command: &Command) -> CommandOutcome {
    match session.client.handle_unlisted(command) {
        Unlisted::Reply(reply) => CommandOutcome::Reply(reply, 0),
        Unlisted::Close(reply) => {
            let client = session.client.client_address();
            tracing::warn!(client, "closing connection: HTTP request on the RESP port");
            CommandOutcome::Close(reply)
        }
    }
}

/// Returns the database and the command within a RINGKV.IN, if that command is allowed there.
fn command_within(command: &Command) -> Option<(u8, Command, &'static CommandSpec)> {
    let (database, command) = parse_in(command)?;
    let spec = lookup(command.name())?;
    let is_allowed = matches!(spec.kind, Kind::Read | Kind::Write | Kind::Internal);
    (is_allowed && spec.id != Id::RingkvIn).then_some((database, command, spec))
}

fn immediate_reply(
    outcome: Result<Reply, impl Into<CommandError>>,
) -> Result<CommandOutcome, NotRun> {
    Ok(CommandOutcome::Reply(outcome?, 0))
}

fn error_reply(text: impl Into<Cow<'static, str>>) -> CommandOutcome {
    CommandOutcome::Reply(Reply::Error(text.into()), 0)
}

#[cfg(test)]
mod tests;
