//! Shell. The one place of a node where commands run: one at a time, on the data thread. So what a
//! command checks still holds when it writes, and a change of ownership falls between two commands.

mod capture;
mod check;
mod control;
mod doubt;
mod exec;
mod greeting;
mod info;
mod keys;
mod range;
mod requests;
mod script;
mod segments;
mod tag_migration;
mod transaction;

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use handoff::{ClusterId, Server};
use node_api::router_protocol::{Refusal, next_reply, parse_in, parse_range, parse_watch};
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::{Facts, ScriptTexts, SlowLog, Unlisted, answer_about_server};
use ring::{RangeSet, RingRange};
use tokio::sync::watch;

pub(crate) use capture::{CaptureQueue, Captured};
pub(crate) use range::PieceDone;
pub(crate) use requests::{ControlRequest, ControlSender, OpenedCapture};
pub(crate) use segments::{Admission, PublishedView, Segments};

use crate::Access;
use crate::command::connection::Session;
use crate::command::{self, Context, Failure, Keyspace, Piece, Reply};
use crate::metrics::Metrics;
use crate::store::{BatchNo, HybridClock, Lease, Patience, RecordKey, Writer};
use doubt::InDoubt;
use keys::collect_keys;
use script::ScriptRunner;
use segments::Stats;
use transaction::{Capture, Transaction};

/// Memory for so many keys is kept from command to command.
const MAX_KEPT_KEYS: usize = 1_024;
const NO_COMMAND_IN: &str = "ERR RINGKV.IN takes a database, then a command on keys";
const DISK_FULL: &str = "ERR disk full: the volume has only its reserve left, and writes that \
    grow the data are refused; enlarge the volume, add a server, or delete keys (their space \
    comes back within half a minute)";
const WRITES_SLOWED: &str = "TRYAGAIN writes to the key's range wait for a handoff to keep up; the \
    command was not applied";

/// Who this node is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The cluster whose volume this is.
    pub(crate) cluster: ClusterId,
    /// This server.
    pub(crate) server: Server,
}

/// That of every server.
pub(crate) const MAX_TRANSACTION_TIME: Duration = Duration::from_secs(2);

/// What commands may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExecutorLimits {
    /// The longest value.
    pub(crate) max_value_bytes: usize,
    /// The longest reply to one command.
    pub(crate) max_reply_bytes: usize,
    /// How much may wait to be committed; past it commands wait.
    pub(crate) max_pending_bytes: usize,
    /// From so many written bytes on a script or a transaction grows no more.
    pub(crate) max_atomic_bytes: Option<usize>,
    /// How long the commands of one transaction may run: all others wait. Most take a moment.
    pub(crate) max_transaction_time: Duration,
}

/// What came of a command.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// It is done; the reply may go out when this batch is released.
    Answer(Reply, BatchNo),
    /// As `Answer`, and then the connection ends.
    Close(Reply),
    /// It cannot run yet; nothing was applied. To be tried again.
    Hold(Hold),
    /// A cluster-wide command, to be done piece by piece.
    Walk(Id),
    /// To be answered when the view differs from this number, or after a while.
    Watch(u64),
}

/// What a held command waits for.
#[derive(Clone, Debug)]
pub(crate) enum Hold {
    /// Other segments. The text is the answer when the wait takes too long.
    Segments(Cow<'static, str>),
    /// The queue of a capture to fall below its limit.
    Capture(Arc<CaptureQueue>),
    /// Batches to be committed.
    Backlog,
    /// The other copies to confirm that this one acts as the server, after that time.
    Lease(Arc<Lease>, Duration),
}

impl Hold {
    /// The answer when the wait took too long.
    pub(crate) fn too_long(&self) -> Cow<'static, str> {
        match self {
            Self::Segments(text) => text.clone(),
            Self::Capture(_) => WRITES_SLOWED.into(),
            Self::Backlog => {
                "TRYAGAIN the disk does not keep up; the command was not applied".into()
            }
            Self::Lease(..) => {
                "TRYAGAIN the other copies do not answer; the command was not applied".into()
            }
        }
    }
}

/// Why a command did not run. Nothing of it was applied.
#[derive(Debug)]
enum Blocked {
    /// A key is not served here, or not now.
    Refused(Refusal),
    /// A handoff that captures writes of this range does not keep up.
    Captured(RingRange, Arc<CaptureQueue>),
    /// Too much waits to be committed.
    Backlog,
    /// Another copy may act as this server by now.
    Unconfirmed(Arc<Lease>, Duration),
    Failed(Failure),
}

impl<T: Into<Failure>> From<T> for Blocked {
    fn from(failure: T) -> Self {
        Self::Failed(failure.into())
    }
}

/// See the module.
pub(crate) struct Executor {
    writer: Writer,
    clock: HybridClock,
    identity: Identity,
    access: Access,
    limits: ExecutorLimits,
    segments: Segments,
    captures: Vec<Capture>,
    in_doubt: InDoubt,
    view: watch::Sender<PublishedView>,
    stats: Stats,
    metrics: Arc<Metrics>,
    scripts: ScriptRunner,
    /// Those of clients that are connected to this node itself.
    script_texts: ScriptTexts,
    /// That of the command at hand.
    database: u8,
    /// Whether the last command was one of those that may take long.
    was_long: bool,
    /// Kept for its memory: the keys of the command at hand.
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
        let segments = Segments::waiting("the server is starting");
        let stats = Stats::default();
        let view = segments.view(&identity.server, 1, &stats);
        let view = watch::Sender::new(PublishedView::new(&view));
        Self {
            writer,
            clock,
            identity,
            access: Access::default(),
            limits,
            segments,
            captures: Vec::new(),
            in_doubt: InDoubt::default(),
            view,
            stats,
            metrics,
            scripts: ScriptRunner::default(),
            script_texts: ScriptTexts::default(),
            database: 0,
            was_long: false,
            keys: Vec::new(),
        }
    }

    /// Runs one command of a connection, or says why not.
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
                    tracing::warn!(client, "HTTP on the port for Redis; the connection is closed");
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
        self.was_long = spec.is_script() || spec.id == Id::RingkvExec;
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
                match session.answer(spec.id, command, self.clock.expiry_now(), check) {
                    Ok(reply) if spec.id == Id::Quit => Ok(Verdict::Close(reply)),
                    outcome => answer(outcome),
                }
            }
            Kind::Server if spec.id == Id::Script => {
                answer(self.script_texts.answer(command, scripting::check))
            }
            // Routers keep those.
            Kind::Server if spec.id == Id::SlowLog => answer(SlowLog::default().answer(command)),
            Kind::Server => {
                answer(answer_about_server(spec.id, command, &self.with_own_facts(facts())))
            }
            Kind::Range => Ok(Verdict::Walk(spec.id)),
            Kind::Node => self.run_node(session, command, spec.id),
        };
        outcome.unwrap_or_else(|blocked| self.settle(session, blocked))
    }

    /// Whether the last command may have taken so long that others should have their turn.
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
        let (now_ms, limits) = (self.now_ms(), self.limits);
        let (mut space, scripts) = self.transaction_with_scripts(now_ms);
        space.counts_hits = spec.kind == Kind::Read;
        let outcome = if spec.is_script() {
            scripts.run(command, spec, hash, keys, &mut space, limits)
        } else {
            run_one(command, spec, keys, &mut space, limits)
        };
        match outcome {
            Ok(reply) => Ok(Verdict::Answer(reply, space.depends_on())),
            // An error that says what was read waits for it as any answer does.
            Err(Failure::Refused(text)) => {
                Ok(Verdict::Answer(Reply::Error(text), space.depends_on()))
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// One command's view of the records.
    fn transaction(&mut self, now_ms: u64) -> Transaction<'_> {
        self.transaction_with_scripts(now_ms).0
    }

    /// The same, and what runs scripts on it.
    fn transaction_with_scripts(&mut self, now_ms: u64) -> (Transaction<'_>, &mut ScriptRunner) {
        let Self { writer, clock, captures, in_doubt, scripts, stats, .. } = self;
        (Transaction::new(writer, clock, captures, in_doubt, &mut stats.lookups, now_ms), scripts)
    }

    /// Everything that may keep a command from running, before anything of it is applied.
    fn check_keys(
        &mut self,
        session: &Session,
        spec: &CommandSpec,
        keys: &[RecordKey],
    ) -> Result<(), Blocked> {
        let is_write = spec.kind == Kind::Write;
        let n_checked = if planted::is(Bug::ScriptChecksFirstKey) { 1 } else { keys.len() };
        for key in keys.iter().take(n_checked) {
            self.check_key(session, key, is_write)?;
        }
        self.check_room(is_write && command::grows(spec.id))
    }

    fn check_room(&mut self, grows: bool) -> Result<(), Blocked> {
        if grows && self.writer.store().is_disk_full() {
            return Err(DISK_FULL.into());
        }
        self.check_backlog()
    }

    fn check_backlog(&mut self) -> Result<(), Blocked> {
        if self.has_backlog() { Err(Blocked::Backlog) } else { Ok(()) }
    }

    /// Whether so much waits to be committed that commands have to wait.
    pub(crate) fn has_backlog(&mut self) -> bool {
        self.writer.pending_bytes() > self.limits.max_pending_bytes
    }

    /// Whether a write has to wait, because a handoff that captures it does not keep up. `part`
    /// is the part of a capture's ranges that is to be written.
    fn check_captures(&self, part: impl Fn(&RangeSet) -> Option<RingRange>) -> Result<(), Blocked> {
        for capture in &self.captures {
            if let Some(range) = part(&capture.ranges)
                && capture.queue.over_limit()
            {
                return Err(Blocked::Captured(range, Arc::clone(&capture.queue)));
            }
        }
        Ok(())
    }

    /// The verdict for what did not run. A router is told at once, and the range that is refused to
    /// it is marked; others wait for what soon may run.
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
            Id::RingkvResume => {
                session.resume(parse_range(command)?);
                Ok(Verdict::Answer(Reply::Ok, 0))
            }
            Id::RingkvWatch => {
                Ok(Verdict::Watch(parse_watch(command).ok_or(command::NOT_AN_INTEGER)?))
            }
            _ => {
                let done = self.try_piece(session, &Piece::parse(id, command)?)?;
                let batch = done.depends_on;
                Ok(Verdict::Answer(done.into_reply(id), batch))
            }
        }
    }

    /// Closes the open batch, if there is anything in it; see [`Writer::seal`].
    pub(crate) fn seal(&mut self, patience: Patience) -> Option<BatchNo> {
        self.writer.seal(patience)
    }

    pub(crate) fn released(&self) -> BatchNo {
        self.writer.store().released()
    }

    /// Whether there is something to seal.
    pub(crate) fn has_open_writes(&self) -> bool {
        self.writer.last_batch() == self.writer.open_batch()
    }

    pub(crate) fn segments(&self) -> &Segments {
        &self.segments
    }

    pub(crate) fn released_watch(&self) -> watch::Receiver<BatchNo> {
        self.writer.store().released_watch()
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

/// Runs a command that may run.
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
    command::run(spec.id, &mut context)
}

fn answer(outcome: Result<Reply, impl Into<Failure>>) -> Result<Verdict, Blocked> {
    Ok(Verdict::Answer(outcome?, 0))
}

fn answer_error(text: impl Into<Cow<'static, str>>) -> Verdict {
    Verdict::Answer(Reply::Error(text.into()), 0)
}

#[cfg(test)]
mod tests;
#[cfg(test)]
pub(crate) use tests::{Bench, command};
