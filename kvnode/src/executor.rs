//! Shell. Executes all of a shard's commands, one at a time, on the data thread. A command's checks
//! therefore still hold when it writes, and ownership only changes between commands.

mod capture;
mod check;
mod control;
mod doubt;
mod exec;
mod greeting;
mod info;
mod keys;
mod limits;
mod missing_keys;
mod range;
mod rename;
mod rename_index;
mod requests;
mod script;
mod segments;
mod tag_migration;
mod time_limit;
mod transaction;
mod verdict;

use std::borrow::Cow;
use std::sync::Arc;

use handoff::{ClusterId, Server};
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, Spread, lookup};
use resp::redis::{Facts, ScriptTexts, SlowLog, Unlisted, answer_about_server};
use ring::RangeSet;
use shard_api::router_protocol::{Refusal, next_reply, parse_in, parse_range, parse_watch};
use tokio::sync::watch;

pub(crate) use capture::{CaptureQueue, Captured};
pub(crate) use limits::{ExecutorLimits, MAX_TRANSACTION_TIME};
pub(crate) use range::PieceDone;
pub(crate) use rename::INTENTS_EXPIRY_MS;
pub(crate) use requests::{ControlRequest, ControlSender, OpenedCapture};
pub(crate) use segments::{Admission, PublishedView, Segments};
pub(crate) use verdict::{Hold, Verdict};

use commands::{Context, Failure, Keyspace, Piece, Session};
use resp::redis::Reply;
use store::{BatchNo, Durability, HybridClock, Patience, RecordKey, Writer};

use crate::Access;
use crate::metrics::Metrics;
use doubt::InDoubt;
use keys::{Guards, collect_keys};
use missing_keys::MissingKeys;
use rename_index::Renames;
use script::ScriptRunner;
use segments::Stats;
use transaction::{Capture, Data, Transaction};
use verdict::Blocked;

/// Capacity of the key buffer that is retained between commands.
const MAX_KEPT_KEYS: usize = 1_024;
const NO_COMMAND_IN: &str = "ERR RINGKV.IN takes a database, then a command on keys";
const DISK_FULL: &str = "ERR disk full: only the volume's reserve is left, so writes that \
    grow the data are refused; enlarge the volume, add a shard, or delete keys (their space \
    is reclaimed within 30 seconds)";

/// The identity of this shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The cluster that the volume belongs to.
    pub(crate) cluster: ClusterId,
    /// The shard's name and incarnation.
    pub(crate) server: Server,
}

/// Checks and executes commands, and owns the store's writer.
pub(crate) struct Executor {
    data: Data,
    identity: Identity,
    access: Access,
    limits: ExecutorLimits,
    segments: Segments,
    captures: Vec<Capture>,
    renames: Renames,
    view: watch::Sender<PublishedView>,
    metrics: Arc<Metrics>,
    scripts: ScriptRunner,
    /// Scripts cached for directly connected clients.
    script_texts: ScriptTexts,
    /// The database of the current command.
    database: u8,
    /// Whether the last command was of a kind that can be slow.
    was_long: bool,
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
        let segments = Segments::waiting("the shard is starting");
        let stats = Stats::default();
        let view = segments.view(&identity.server, 1, &stats);
        let view = watch::Sender::new(PublishedView::new(&view));
        Self {
            data: Data {
                writer,
                clock,
                in_doubt: InDoubt::default(),
                missing: MissingKeys::new(),
                stats,
            },
            identity,
            access: Access::default(),
            limits,
            segments,
            captures: Vec::new(),
            renames: Renames::default(),
            view,
            metrics,
            scripts: ScriptRunner::default(),
            script_texts: ScriptTexts::default(),
            database: 0,
            was_long: false,
            keys: Vec::new(),
        }
    }

    /// Executes one command, or returns what the connection must do or wait for instead.
    pub(crate) fn execute(
        &mut self,
        session: &mut Session,
        command: &Command,
        facts: impl FnOnce() -> Facts,
    ) -> Verdict {
        let spec = lookup(command.name());
        self.metrics.count_command(spec.map(|spec| spec.kind));
        if session.client.is_restricted()
            && !self.is_greeting(spec)
            && let Some(reply) = session.client.hold_back(command)
        {
            return Verdict::Answer(reply, 0);
        }
        let Some(spec) = spec else {
            return match session.client.answer_unlisted(command) {
                Unlisted::Answer(reply) => Verdict::Answer(reply, 0),
                Unlisted::Close(reply) => {
                    let client = session.client.client_address();
                    tracing::warn!(client, "closing connection: HTTP request on the RESP port");
                    Verdict::Close(reply)
                }
            };
        };
        self.database = session.client.database();
        let inner;
        let (command, spec) = if spec.id == Id::RingkvIn {
            let found = parse_in(command).and_then(|(database, command)| {
                let spec = lookup(command.name())?;
                let is_for_one = matches!(spec.kind, Kind::Read | Kind::Write | Kind::Node);
                (is_for_one && spec.id != Id::RingkvIn).then_some((database, command, spec))
            });
            let Some((database, found, spec)) = found else { return answer_error(NO_COMMAND_IN) };
            (self.database, inner) = (database, found);
            (&inner, spec)
        } else {
            (command, spec)
        };
        self.was_long = spec.spread != Spread::One || spec.kind == Kind::Node;
        if !spec.takes(command.len()) {
            return answer_error(spec.arity_error());
        }
        let outcome = match spec.kind {
            _ if !session.is_router && spec.id == Id::Watch => self.watch(session, command, spec),
            _ if !session.is_router && spec.is_script() => {
                let (command, _) = self.script_texts.resolve(command.clone());
                let spec = lookup(command.name()).unwrap_or(spec);
                self.run_keyed(session, &command, spec)
            }
            Kind::Read | Kind::Write => self.run_keyed(session, command, spec),
            Kind::Connection => {
                let check = |given: &[u8]| self.access.check_password(given);
                match session.answer(spec.id, command, self.data.clock.expiry_now(), check) {
                    Ok(reply) if spec.id == Id::Quit => Ok(Verdict::Close(reply)),
                    outcome => answer(outcome),
                }
            }
            Kind::Server if spec.id == Id::Script => {
                answer(self.script_texts.answer(command, scripting::check))
            }
            // Only routers keep a slow log.
            Kind::Server if spec.id == Id::SlowLog => answer(SlowLog::default().answer(command)),
            Kind::Server => {
                answer(answer_about_server(spec.id, command, &self.with_own_facts(facts())))
            }
            Kind::Range => Ok(Verdict::Walk(spec.id)),
            Kind::Node => self.run_node(session, command, spec.id),
        };
        outcome.unwrap_or_else(|blocked| self.settle(session, blocked))
    }

    /// Whether the last command may have been slow enough that the connection should yield.
    pub(crate) const fn was_long(&self) -> bool {
        self.was_long
    }

    fn run_keyed(
        &mut self,
        session: &Session,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<Verdict, Blocked> {
        let mut keys = std::mem::take(&mut self.keys);
        let outcome = self.run_on(&mut keys, session, command, spec);
        keys.clear();
        keys.shrink_to(MAX_KEPT_KEYS);
        self.keys = keys;
        outcome
    }

    fn run_on(
        &mut self,
        keys: &mut Vec<RecordKey>,
        session: &Session,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<Verdict, Blocked> {
        self.check_admission(session)?;
        let hash = self.key_hash();
        collect_keys(command, spec, hash, keys)?;
        self.check_keys(session, spec, keys)?;
        let limits = self.limits;
        let (mut space, guards, scripts) = self.begin(session.marks());
        space.counts_hits = spec.kind == Kind::Read;
        let outcome = if spec.is_script() {
            space.stage(limits.max_atomic_bytes);
            scripts.run(command, spec, keys, &mut space, guards, limits).inspect(|_| space.commit())
        } else {
            run_one(command, spec, keys, &mut space, limits).map_err(Blocked::Failed)
        };
        match outcome {
            Ok(reply) => Ok(Verdict::Answer(reply, space.depends_on())),
            // An error can reveal what was read, so it waits for that batch like any reply.
            Err(Blocked::Failed(failure)) => {
                Ok(Verdict::Answer(Reply::Error(failure.into_text()), space.depends_on()))
            }
            Err(blocked) => Err(blocked),
        }
    }

    /// Starts a transaction for the shard's internal work at the given time.
    fn transaction(&mut self, now_ms: u64) -> Transaction<'_> {
        Transaction::new(&mut self.data, &self.captures, now_ms, self.limits.max_transaction_time)
    }

    /// Starts a transaction for a client, along with the guards and the runner that scripts need.
    fn begin<'a>(
        &'a mut self,
        marks: &'a RangeSet,
    ) -> (Transaction<'a>, Guards<'a>, &'a mut ScriptRunner) {
        let (now_ms, hash) = (self.now_ms(), self.key_hash());
        let Self { data, segments, captures, renames, scripts, limits, .. } = self;
        let space = Transaction::new(data, captures, now_ms, limits.max_transaction_time);
        (space, Guards { hash, segments, captures, renames, marks: Some(marks) }, scripts)
    }

    /// Runs every check that can block a command, before any of it is applied.
    fn check_keys(
        &mut self,
        session: &Session,
        spec: &CommandSpec,
        keys: &[RecordKey],
    ) -> Result<(), Blocked> {
        let is_write = spec.kind == Kind::Write;
        let n_checked = if planted::is(Bug::ScriptChecksFirstKey) { 1 } else { keys.len() };
        let guards = self.guards(session);
        for key in keys.iter().take(n_checked) {
            guards.check(key, is_write)?;
        }
        self.check_room(is_write && commands::grows(spec.id))
    }

    fn check_room(&mut self, grows: bool) -> Result<(), Blocked> {
        if grows && self.data.writer.store().is_disk_full() {
            return Err(DISK_FULL.into());
        }
        self.check_backlog()
    }

    fn check_backlog(&mut self) -> Result<(), Blocked> {
        if self.has_backlog() { Err(Blocked::Backlog) } else { Ok(()) }
    }

    /// Whether the uncommitted writes exceed their limit, so that commands must wait.
    pub(crate) fn has_backlog(&mut self) -> bool {
        self.data.writer.pending_bytes() > self.limits.max_pending_bytes
    }

    /// Decides what happens to a blocked command. If its range is unavailable, a router gets an
    /// immediate refusal and the range is blocked on its connection. Other clients are held if the
    /// range is only frozen.
    fn settle(&self, session: &mut Session, blocked: Blocked) -> Verdict {
        let refusal = match blocked {
            Blocked::Failed(failure) => return answer_error(failure.into_text()),
            Blocked::Backlog => return Verdict::Hold(Hold::Backlog),
            Blocked::Unconfirmed(lease, at) => return Verdict::Hold(Hold::Lease(lease, at)),
            Blocked::Captured(_, queue) if !session.is_router => {
                return Verdict::Hold(Hold::Capture(queue));
            }
            Blocked::Captured(range, _) => Refusal::Frozen(range),
            Blocked::Refused(refusal) => refusal,
        };
        if !session.is_router {
            let text = refusal.text_for_client();
            if matches!(refusal, Refusal::Frozen(_)) {
                return Verdict::Hold(Hold::Segments(text));
            }
            self.metrics.count_refused();
            return answer_error(text);
        }
        self.metrics.count_refused();
        session.mark(refusal.range());
        answer_error(refusal.text_for_router())
    }

    fn run_node(
        &mut self,
        session: &mut Session,
        command: &Command,
        id: Id,
    ) -> Result<Verdict, Blocked> {
        match id {
            Id::RingkvExec => self.exec(session, command),
            Id::RingkvHello => answer(self.hello(session, command)),
            Id::RingkvRename => self.rename(session, command),
            Id::RingkvResume => {
                session.resume(parse_range(command)?);
                Ok(Verdict::Answer(Reply::Ok, 0))
            }
            Id::RingkvWatch => {
                Ok(Verdict::Watch(parse_watch(command).ok_or(resp::redis::NOT_AN_INTEGER)?))
            }
            _ => {
                let done = self.try_piece(session, &Piece::parse(id, command)?)?;
                let batch = done.depends_on;
                Ok(Verdict::Answer(done.into_reply(id), batch))
            }
        }
    }

    /// Seals the open batch unless it is empty; see [`Writer::seal`].
    pub(crate) fn seal(&mut self, patience: Patience) -> Option<BatchNo> {
        self.data.writer.seal(patience)
    }

    /// Requests an fsync of all writes so far, and returns a watch of the newest durable batch.
    /// Returns `None` if every reply already waits for an fsync.
    pub(crate) fn request_sync(&mut self) -> Option<watch::Receiver<BatchNo>> {
        if self.data.writer.store().durability() == Durability::Always {
            return None;
        }
        self.seal(Patience::None);
        let store = self.data.writer.store();
        store.request_sync();
        Some(store.durable_watch())
    }

    pub(crate) fn released(&self) -> BatchNo {
        self.data.writer.store().released()
    }

    /// Whether the open batch contains writes.
    pub(crate) fn has_open_writes(&self) -> bool {
        self.data.writer.last_batch() == self.data.writer.open_batch()
    }

    pub(crate) fn segments(&self) -> &Segments {
        &self.segments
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
}

impl PieceDone {
    fn into_reply(self, id: Id) -> Reply {
        let next = next_reply(self.next);
        let result = match id {
            Id::RingkvScan => Reply::Array(self.keys.into_iter().map(Reply::Bulk).collect()),
            _ => Reply::Integer(i64::try_from(self.n_keys).unwrap_or(i64::MAX)),
        };
        Reply::Array(vec![next, result])
    }
}

/// Runs a key command that has passed all checks.
fn run_one(
    command: &Command,
    spec: &CommandSpec,
    keys: &[RecordKey],
    space: &mut dyn Keyspace,
    limits: ExecutorLimits,
) -> Result<Reply, Failure> {
    let Some(key) = keys.first() else { return Err(spec.arity_error().into()) };
    let ExecutorLimits { max_value_bytes, max_reply_bytes, .. } = limits;
    let mut context = Context { command, key, keys, space, max_value_bytes, max_reply_bytes };
    commands::run(spec.id, &mut context)
}

fn answer(outcome: Result<Reply, impl Into<Failure>>) -> Result<Verdict, Blocked> {
    Ok(Verdict::Answer(outcome?, 0))
}

fn answer_error(text: impl Into<Cow<'static, str>>) -> Verdict {
    Verdict::Answer(Reply::Error(text.into()), 0)
}

#[cfg(test)]
mod tests;
