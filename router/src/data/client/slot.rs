//! Pure. One command in a client's pipeline: what remains to be sent, and its partial reply.

use std::time::Duration;

use bytes::Bytes;
use resp::commands::Id;
use resp::redis::{SCRIPT_DATABASE, Session};
use resp::{Command, Protocol, Rope, Value};
use ring::{KeyHash, Point};
use shard_api::router_protocol::{first_key, in_database, parse_in, routing_key};
use tokio::time::Instant;

use super::in_flight::InFlight;
use crate::commands::blocking::BlockingCommand;
use crate::commands::merge::Gather;
use crate::commands::scripts::ScriptRequest;
use crate::commands::walk::Walk;
use crate::error_replies::{UNEXPECTED_REPLY, error_reply};
use crate::routing::wait_reason::WaitReason;

/// Timeout for a script lookup. It can be short, because the client resends a script that is not
/// found.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A command that is waiting for its reply, or whose reply is waiting for earlier ones.
pub(crate) struct PipelineSlot {
    pub(crate) protocol: Protocol,
    pub(crate) database: u8,
    /// Size of the command, in bytes.
    pub(crate) len: usize,
    /// The memory of the parts of the reply that have arrived, in bytes.
    pub(crate) partial_bytes: usize,
    pub(crate) work: Work,
    pub(crate) timing: Timing,
    /// Boxed to keep slots cheap to move, since most commands never wait.
    pub(crate) wait: Option<Box<WaitRecord>>,
}

/// What is needed to record a command's latency.
#[derive(Clone, Copy, Default)]
pub(crate) struct Timing {
    /// `None` if the slot is not timed.
    pub(crate) command: Option<Id>,
    /// When the command was read, in microseconds since the thread started.
    pub(crate) read_at_micros: u64,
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
    /// The value of [`Walk::progress`] when the wait began.
    progress: u128,
}

pub(crate) enum Work {
    Done(Rope),
    /// A request for one shard. With `multi_key`, it may touch other keys colocated with `point`.
    One {
        frame: Bytes,
        point: Point,
        writes: bool,
        multi_key: bool,
        sent: bool,
    },
    /// A multi-key command or transaction, split into one part per shard.
    Gather(Box<Gather>),
    /// A command such as SCAN, which covers the whole ring in chunks.
    Walk(Box<Walk>),
    /// A RENAME that may cross shards. Holds `None` once the rename has started.
    Rename(Option<Box<Command>>),
    /// A command such as BLPOP, which may take many attempts.
    Blocking(Box<BlockingCommand>),
    /// A command such as SUBSCRIBE. Holds `None` while the shards are being told.
    Subscription(Id, Option<Box<Command>>),
    /// Fetches or stores scripts in the cluster before running the command that refers to them.
    Lookup {
        gather: Box<Gather>,
        then: Box<ScriptRequest>,
    },
}

/// Rewrites an encoded command so that it runs in `database`. Shards default to database 0.
pub(crate) fn tag_with_database(frame: &mut Bytes, database: u8) {
    if database != 0 {
        *frame = in_database(frame, database);
    }
}

impl PipelineSlot {
    /// Recomputes the points of the keys after the hash function has changed.
    pub(crate) fn rehash(&mut self, hash: KeyHash) {
        let hash = KeyHash { database: self.database, ..hash };
        match &mut self.work {
            Work::One { frame, point, .. } => {
                *point = routing_key(frame).map_or(*point, |key| hash.point(&key));
            }
            Work::Gather(gather) => gather.rehash(hash),
            Work::Lookup { gather, .. } => {
                gather.rehash(KeyHash { database: SCRIPT_DATABASE, ..hash });
            }
            Work::Walk(walk) => walk.rehash(),
            Work::Blocking(blocking) => {
                let key = first_key(&blocking.command);
                blocking.point = key.map_or(blocking.point, |key| hash.point(&key));
            }
            Work::Done(_) | Work::Rename(_) | Work::Subscription(..) => {}
        }
    }

    /// The point of a request for one shard that may publish. Since only running a script would
    /// tell, this looks for the word in the request.
    pub(super) fn publishing_point(&self) -> Option<Point> {
        let Work::One { frame, point, multi_key: true, .. } = &self.work else { return None };
        frame.windows(7).any(|word| word.eq_ignore_ascii_case(b"publish")).then_some(*point)
    }

    /// Reconstructs the client's command for the slow log, if it is still available.
    pub(crate) fn command(&self) -> Option<Command> {
        match &self.work {
            Work::One { frame, .. } => {
                let command = Command::from_frame(frame)?;
                let command = parse_in(&command).map_or(command, |(_, command)| command);
                let is_exec = command.name_is("RINGKV.EXEC");
                Some(if is_exec { Command::new(&["EXEC"]) } else { command })
            }
            Work::Gather(gather) => Some(gather.command()),
            Work::Walk(walk) => Some(Command::new(&[walk.name()])),
            Work::Blocking(blocking) => Some(blocking.command.clone()),
            Work::Done(_) | Work::Rename(_) | Work::Subscription(..) | Work::Lookup { .. } => None,
        }
    }

    /// How long the command may wait to be sent, given the default timeout `wait`.
    pub(crate) fn timeout(&self, wait: Duration) -> Duration {
        if let Work::Lookup { .. } = self.work { wait.min(LOOKUP_TIMEOUT) } else { wait }
    }

    /// Whether any part of the command is ready to be sent.
    pub(crate) fn has_unsent_parts(&self) -> bool {
        match &self.work {
            Work::Done(_) => false,
            Work::One { sent, .. } => !sent,
            Work::Gather(gather) | Work::Lookup { gather, .. } => !gather.unsent().is_empty(),
            Work::Walk(walk) => walk.next_start().is_some(),
            Work::Rename(command) | Work::Subscription(_, command) => command.is_some(),
            Work::Blocking(_) => true,
        }
    }

    /// How many replies must arrive at the same time before the command can finish.
    pub(super) fn awaited_replies(&self) -> usize {
        match &self.work {
            Work::One { sent, .. } => usize::from(*sent),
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

    /// Whether the command must wait for earlier multi-key requests.
    pub(crate) fn has_conflict(&self, in_flight: &InFlight) -> bool {
        match &self.work {
            Work::Done(_) | Work::Walk(_) | Work::Rename(_) | Work::Lookup { .. } => false,
            Work::Blocking(_) | Work::Subscription(..) => false,
            Work::One { multi_key: true, .. } => in_flight.has_keys(),
            Work::One { point, writes, .. } => in_flight.conflicts(*point, *writes),
            Work::Gather(gather) => {
                let conflicts =
                    |key: &u32| in_flight.conflicts(gather.point(*key), gather.writes());
                gather.unsent().iter().any(conflicts)
            }
        }
    }

    /// Whether the command must run after all earlier commands and before all later ones.
    pub(crate) fn is_exclusive(&self) -> bool {
        match &self.work {
            Work::Done(_) | Work::One { .. } => false,
            Work::Gather(gather) => gather.is_exclusive(),
            Work::Walk(_) | Work::Rename(_) | Work::Lookup { .. } => true,
            Work::Blocking(_) | Work::Subscription(..) => true,
        }
    }

    pub(crate) fn writes(&self) -> bool {
        match &self.work {
            Work::Done(_) | Work::Subscription(..) => false,
            Work::Blocking(_) => true,
            Work::One { writes, .. } => *writes,
            Work::Gather(gather) | Work::Lookup { gather, .. } => gather.writes(),
            Work::Walk(walk) => walk.writes(),
            Work::Rename(_) => true,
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
            Work::Done(_) | Work::Rename(_) | Work::Subscription(..) => return Some(reply),
            Work::Blocking(blocking) => {
                // A reply that does not end the wait is one line, and so one piece.
                blocking.on_reply(reply.pieces().first()?.clone())?;
                return Some(for_protocol(reply, self.protocol));
            }
            Work::One { .. } => return Some(for_protocol(reply, self.protocol)),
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
            Work::Done(_) | Work::Rename(_) | Work::Blocking(_) | Work::Subscription(..) => {}
            Work::One { sent, .. } => *sent = false,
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

    /// Takes a finished script lookup, together with the command that was waiting for it.
    pub(crate) fn take_lookup(&mut self) -> Option<(Gather, ScriptRequest)> {
        match std::mem::replace(&mut self.work, Work::Done(Bytes::new().into())) {
            Work::Lookup { gather, then } if gather.is_done() => Some((*gather, *then)),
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
fn for_protocol(reply: Rope, protocol: Protocol) -> Rope {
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
