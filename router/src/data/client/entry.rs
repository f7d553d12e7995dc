//! Pure. One command in a client's pipeline: what remains to be sent, and its partial reply.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use resp::commands::Id;
use resp::redis::{SCRIPT_DATABASE, ScriptSource, Session};
use resp::{Command, Protocol, Rope, Value};
use ring::{KeyHash, Point};
use router_protocol::{RequestContext, alone, digests, routing_key};
use tokio::time::Instant;

use super::halt::Halt;
use super::round::Marking;
use super::task::{Action, Task};
use crate::commands::blocking::BlockingCommand;
use crate::commands::merge::Gather;
use crate::commands::request::ClientRequest;
use crate::commands::script_history::Fingerprint;
use crate::commands::spanning::{DatabaseRequest, Spanning, Stage};
use crate::commands::walk::Walk;
use crate::error_replies::{UNEXPECTED_REPLY, error_reply};
use crate::routing::wait_reason::WaitReason;

/// Timeout for a script lookup that its request can do without.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A command that is waiting for its reply, or whose reply is waiting for earlier ones.
pub(crate) struct PipelineEntry {
    pub(crate) protocol: Protocol,
    pub(crate) context: RequestContext,
    /// Size of the command, in bytes.
    pub(crate) len: usize,
    /// The memory of the parts of the reply that have arrived, in bytes.
    pub(crate) partial_bytes: usize,
    pub(crate) work: Work,
    pub(crate) timing: Timing,
    /// Whether CLIENT REPLY has turned off the reply.
    pub(crate) drops_reply: bool,
    pub(crate) order: Order,
    pub(crate) marking: Marking,
    /// What becomes of the commands behind it if it is lost in a strict pipeline. `None` if neither
    /// its loss nor its refusal affects them.
    pub(crate) if_lost: Option<Halt>,
    /// Whether it must fail instead of starting, because an earlier command was refused.
    pub(super) is_stopped: bool,
    /// The database that an EXEC leaves selected if it succeeds. Later commands wait for that.
    pub(super) selects: Option<u8>,
    /// Boxed to keep entries cheap to move, since most commands never wait.
    pub(crate) wait: Option<Box<WaitRecord>>,
}

/// Which earlier commands of its connection a command must follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// All of them.
    Strict,
    /// The same, except that plain commands on different keys need no order.
    PerKey,
    /// Like `PerKey`, for imports, restores and the router's own commands. They form no runs
    /// unless they need a transaction.
    Bulk,
}

/// What is needed to record a command's latency.
#[derive(Clone, Copy, Default)]
pub(crate) struct Timing {
    /// `None` if the entry is not timed.
    pub(crate) command: Option<Id>,
    /// When the command was read, in microseconds since the thread started.
    pub(crate) read_at_micros: u64,
    /// The execution time that has been reported for its parts so far.
    pub(crate) execution_micros: u32,
}

/// Records why, and since when, a command has been waiting to be sent.
pub(crate) struct WaitRecord {
    pub(crate) since: Instant,
    pub(crate) reason: WaitReason,
    /// Whether a handoff caused part of the wait.
    pub(crate) includes_handoff: bool,
    /// When the command was last sent.
    pub(crate) last_sent_at: Instant,
    /// When the command first lost a connection in a way that a crash would explain.
    pub(crate) crashed_at: Option<Instant>,
    /// The size of the replies that were dropped for lack of memory, in bytes.
    pub(crate) dropped_bytes: usize,
    /// How often a shard has refused the command because of a lock.
    pub(super) lock_refusals: u32,
    /// Whether the request is sent with the libraries of its functions.
    pub(crate) needs_libraries: bool,
    /// The value of [`Walk::progress`] when the wait began.
    progress: u128,
}

/// The keys that a request for one shard may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Key,
    /// Any in its slot.
    Slot,
    /// Any, but its shard refuses those outside its slot.
    Script(Fingerprint),
}

/// What remains to be done for a command.
pub(crate) enum Work {
    Done(Rope),
    /// A request for one shard.
    One {
        frame: Bytes,
        point: Point,
        writes: bool,
        scope: Scope,
        sent: bool,
        /// The script, if the frame is an EVALSHA that [`full_frame`] has yet to expand.
        pinned: Option<Arc<ScriptSource>>,
    },
    /// A multi-key command or transaction, split into one part per shard.
    Gather(Box<Gather>),
    /// A request that is atomic across slots.
    Spanning(Box<Spanning>),
    /// A command such as SCAN, which covers the whole ring in chunks.
    Walk(Box<Walk>),
    /// A command such as BLPOP, which may take many attempts.
    Blocking(Box<BlockingCommand>),
    /// A command such as SUBSCRIBE or FUNCTION, which runs alone.
    Task(Box<Task>),
    /// Fetches or stores scripts in the cluster before running the command that refers to them.
    Lookup {
        gather: Box<Gather>,
        then: Box<ClientRequest>,
    },
}

impl Work {
    pub(crate) const fn one(frame: Bytes, point: Point, writes: bool, scope: Scope) -> Self {
        Self::One { frame, point, writes, scope, sent: false, pinned: None }
    }

    pub(crate) fn task(action: Action) -> Self {
        Self::Task(Box::new(Task::new(action, None)))
    }

    /// The work for a request that is planned once `action` has succeeded.
    pub(crate) fn after_task(action: Action, request: ClientRequest) -> Self {
        Self::Task(Box::new(Task::new(action, Some(request))))
    }

    /// The work for a FUNCTION command, or for a request that first needs a valid catalog.
    pub(crate) fn catalog(request: ClientRequest) -> Self {
        match request.function_command() {
            Some(command) => Self::task(Action::Function(command.clone())),
            None => Self::after_task(Action::RefreshCatalog, request),
        }
    }

    /// The action of a task that has not started.
    pub(crate) fn pending_action(&self) -> Option<&Action> {
        if let Self::Task(task) = self { task.pending_action() } else { None }
    }

    pub(crate) fn spanning(request: ClientRequest, script: Option<Fingerprint>) -> Self {
        Self::Spanning(Box::new(Spanning::new(request, script)))
    }
}

/// The frame of a [`Work::One`] in a form that depends on no cache.
#[inline]
pub(crate) fn full_frame<'a>(frame: &'a Bytes, pinned: Option<&ScriptSource>) -> Cow<'a, Bytes> {
    let expanded = pinned.and_then(|source| digests::expand_call(frame, source));
    expanded.map_or(Cow::Borrowed(frame), Cow::Owned)
}

impl PipelineEntry {
    /// Switches the session's database, if this is the reply to an EXEC that has selected one.
    #[inline]
    pub(super) fn apply_selection(&mut self, reply: &Rope, session: &mut Session) {
        // A transaction that has not run gets an error or a null array.
        if let Some(database) = self.selects.take()
            && matches!(reply.start(), [b'*', b'0'..=b'9', ..])
        {
            session.set_database(database);
        }
    }

    /// Recomputes the points of the keys after the hash function has changed.
    pub(crate) fn rehash(&mut self, hash: KeyHash) {
        let hash = KeyHash { database: self.context.database, ..hash };
        match &mut self.work {
            Work::One { frame, point, .. } => {
                let key = Command::from_frame(frame).as_ref().and_then(routing_key);
                *point = key.map_or(*point, |key| hash.point(&key));
            }
            Work::Gather(gather) => gather.rehash(hash),
            Work::Lookup { gather, .. } => {
                gather.rehash(KeyHash { database: SCRIPT_DATABASE, ..hash });
            }
            Work::Walk(walk) => walk.rehash(),
            Work::Blocking(blocking) => blocking.rehash(hash),
            Work::Done(_) | Work::Task(_) | Work::Spanning(_) => {}
        }
    }

    /// The request, if it is of a kind that a transaction can run.
    pub(crate) fn request(&self) -> Option<ClientRequest> {
        match &self.work {
            Work::One { frame, pinned, .. } => {
                ClientRequest::from_frame(&full_frame(frame, pinned.as_deref()))
            }
            Work::Gather(gather) => Some(ClientRequest::Command(gather.command())),
            Work::Spanning(spanning) => Some(spanning.request.clone()),
            _ => None,
        }
    }

    /// What the request does with whole databases, if it locks any.
    pub(crate) fn on_databases(&self) -> Option<&DatabaseRequest> {
        if let Work::Spanning(spanning) = &self.work {
            spanning.on_databases.as_ref()
        } else {
            None
        }
    }

    /// Turns a request for one shard into one that may use any.
    pub(crate) fn widen(&mut self, script: Option<Fingerprint>) {
        if let Some(request) = self.request() {
            self.work = Work::spanning(request, script);
            self.wait = None;
        }
    }

    /// Arranges to resend a request with the libraries of its functions, because its shard may have
    /// handed it back for lack of one. Returns false if that cannot have been the reason.
    #[cold]
    pub(crate) fn add_libraries(&mut self, now: Instant) -> bool {
        if self.wait.as_ref().is_some_and(|wait| wait.needs_libraries)
            || !self.request().is_some_and(|request| request.calls_functions())
        {
            return false;
        }
        self.record_wait(WaitReason::Escaped, now).needs_libraries = true;
        if let Work::Spanning(spanning) = &mut self.work {
            spanning.stage = Stage::New;
        }
        true
    }

    /// Records that the request was submitted to the transaction service.
    pub(crate) fn enter_transaction(&mut self) {
        if let Work::Gather(_) = self.work {
            self.widen(None);
        }
        self.wait = None;
        self.marking = Marking::default();
        match &mut self.work {
            Work::One { sent, .. } => *sent = true,
            Work::Spanning(spanning) => spanning.stage = Stage::InTransaction,
            _ => {}
        }
    }

    /// How long the command may wait to be sent, given the default timeout `wait`.
    pub(crate) fn timeout(&self, wait: Duration, has_pipelined: bool) -> Duration {
        match &self.work {
            Work::Lookup { then, .. } if !then.needs_lookup(has_pipelined) => {
                wait.min(LOOKUP_TIMEOUT)
            }
            _ => wait,
        }
    }

    /// Whether any part of the command is ready to be sent.
    pub(crate) fn has_unsent_parts(&self) -> bool {
        match &self.work {
            Work::Done(_) => false,
            Work::One { sent, .. } => !sent,
            Work::Spanning(spanning) => !spanning.is_sent(),
            Work::Gather(gather) | Work::Lookup { gather, .. } => !gather.unsent().is_empty(),
            Work::Walk(walk) => walk.next_start().is_some(),
            Work::Task(task) => task.pending_action().is_some(),
            Work::Blocking(_) => true,
        }
    }

    /// Whether parts of a read with marks are in flight.
    #[inline]
    pub(super) fn is_marked_read(&self) -> bool {
        matches!(&self.work, Work::Spanning(spanning) if spanning.stage == Stage::Marked)
    }

    /// How many replies must arrive at the same time before the command can finish.
    pub(super) fn awaited_replies(&self) -> usize {
        match &self.work {
            Work::One { sent, .. } => usize::from(*sent && self.marking.reply.is_none()),
            Work::Spanning(spanning) => spanning.in_flight(),
            Work::Gather(gather) | Work::Lookup { gather, .. } => gather.in_flight(),
            _ => 0,
        }
    }

    /// The memory that these elements of a reply take, besides their bytes, until the reply is
    /// merged. For a plain multi-key command, that is part of the size of the command.
    pub(super) fn tree_bytes(&self, elements: &[u8]) -> usize {
        match &self.work {
            Work::Gather(gather) if gather.is_transaction() => Value::tree_bytes(elements),
            Work::Walk(_) => Value::tree_bytes(elements),
            _ => 0,
        }
    }

    pub(crate) fn writes(&self) -> bool {
        match &self.work {
            Work::Done(_) => false,
            Work::Task(task) => task.writes(),
            Work::One { writes, .. } => *writes,
            Work::Spanning(spanning) => spanning.writes,
            Work::Gather(gather) | Work::Lookup { gather, .. } => gather.writes(),
            Work::Walk(walk) => walk.writes(),
            Work::Blocking(_) => true,
        }
    }

    pub(crate) fn record_wait(&mut self, reason: WaitReason, now: Instant) -> &mut WaitRecord {
        let (includes_handoff, progress) = (reason.is_handoff(), self.progress());
        let new = WaitRecord {
            since: now,
            reason: WaitReason::ConnectionLost,
            includes_handoff,
            last_sent_at: now,
            crashed_at: None,
            dropped_bytes: 0,
            lock_refusals: 0,
            needs_libraries: false,
            progress,
        };
        let wait = self.wait.get_or_insert_with(|| Box::new(new));
        wait.includes_handoff |= includes_handoff;
        wait.reason = reason;
        wait
    }

    /// Ends the wait if the command is done, or if it is a [`Walk`] that has advanced. The timeout
    /// thus applies to each wait of a walk, not to the whole walk.
    pub(crate) fn take_wait_record(&mut self, is_done: bool) -> Option<Box<WaitRecord>> {
        self.wait.as_ref()?;
        let progress = self.progress();
        // Each attempt of a blocking command has a wait of its own.
        let is_done = is_done || matches!(self.work, Work::Blocking(_));
        self.wait.take_if(|wait| is_done || wait.progress != progress)
    }

    fn progress(&self) -> u128 {
        if let Work::Walk(walk) = &self.work { walk.progress() } else { 0 }
    }

    /// Records the reply to one part. Returns the final reply if the command is now done.
    pub(crate) fn on_reply(
        &mut self,
        part: u32,
        reply: Rope,
        session: &mut Session,
    ) -> Option<Rope> {
        match &mut self.work {
            Work::Done(_) => return Some(reply),
            Work::Blocking(blocking) => {
                // A reply that does not end the wait is one line, and so one piece.
                blocking.on_reply(reply.pieces().first()?.clone())?;
                return Some(for_protocol(reply, self.protocol));
            }
            Work::Spanning(spanning)
                if spanning.stage == Stage::AtShard && alone::is_declined(reply.start()) =>
            {
                spanning.stage = Stage::NeedsTransaction;
            }
            Work::Task(task) if task.needs_transcoding() => {
                return Some(for_protocol(reply, self.protocol));
            }
            Work::Task(task) => {
                return task.finish(reply.start().starts_with(b"-")).then_some(reply);
            }
            Work::One { .. } | Work::Spanning(_) => {
                return Some(for_protocol(reply, self.protocol));
            }
            Work::Gather(gather) | Work::Lookup { gather, .. } => gather.on_reply(part, &reply),
            // The copy keeps a few matching keys from holding on to a whole read buffer.
            Work::Walk(walk) => walk.on_reply(part, &reply.pieces().concat().into()),
        }
        self.finish_if_done(session)
    }

    /// Requeues a part that was not executed. Returns the final reply if the command has already
    /// failed and this was its last outstanding part.
    pub(crate) fn requeue(&mut self, part: u32, session: &mut Session) -> Option<Rope> {
        match &mut self.work {
            Work::Done(_) | Work::Task(_) | Work::Blocking(_) => {}
            Work::One { sent, .. } => *sent = false,
            Work::Spanning(spanning) if spanning.stage == Stage::Marked => {
                spanning.on_marked_reply(part, None, session);
            }
            Work::Spanning(spanning) => spanning.stage = Stage::NeedsTransaction,
            Work::Gather(gather) | Work::Lookup { gather, .. } => gather.requeue(part),
            Work::Walk(walk) => walk.requeue(part),
        }
        self.finish_if_done(session)
    }

    /// Fails the unsent parts. Returns the final reply if the command is now done.
    pub(crate) fn fail(&mut self, error: String, session: &mut Session) -> Option<Rope> {
        match &mut self.work {
            Work::Gather(gather) | Work::Lookup { gather, .. } => gather.fail_unsent(error.into()),
            Work::Walk(walk) => walk.fail(error.into()),
            _ => return Some(error_reply(&error).into()),
        }
        self.finish_if_done(session)
    }

    /// Takes the request that was waiting for a finished lookup, and the lookup if of scripts.
    pub(crate) fn take_lookup(&mut self) -> Option<(Option<Gather>, ClientRequest)> {
        if let Work::Task(task) = &mut self.work {
            return Some((None, task.take_request()?));
        }
        match std::mem::replace(&mut self.work, Work::Done(Bytes::new().into())) {
            Work::Lookup { gather, then } if gather.is_done() => Some((Some(*gather), *then)),
            other => {
                self.work = other;
                None
            }
        }
    }

    /// Builds the final reply of a multi-part command if all its parts are done.
    fn finish_if_done(&mut self, session: &mut Session) -> Option<Rope> {
        let value = match std::mem::replace(&mut self.work, Work::Done(Bytes::new().into())) {
            Work::Gather(gather) if gather.is_done() => gather.finish(session),
            Work::Walk(walk) if walk.is_done() => walk.finish(),
            unfinished => {
                self.work = unfinished;
                return None;
            }
        };
        Some(Rope::encode(value, self.protocol))
    }
}

/// Converts a reply to the client's protocol. Shards use RESP3 types but RESP2 nulls.
#[inline]
pub(super) fn for_protocol(reply: Rope, protocol: Protocol) -> Rope {
    let may_differ = match reply.start() {
        [b'$', b'-', ..] => protocol == Protocol::Resp3,
        [b'$' | b'+' | b'-' | b':', ..] => false,
        _ => protocol == Protocol::Resp3 || !reply.pieces().iter().all(|it| Value::is_resp2(it)),
    };
    if !may_differ {
        return reply;
    }
    reply
        .transcode(protocol)
        .unwrap_or_else(|_| Rope::encode(Value::Error(UNEXPECTED_REPLY), protocol))
}
