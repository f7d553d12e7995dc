//! Pure. One command of a client: where it is, and what is still missing of its answer.

use std::time::Duration;

use bytes::Bytes;
use resp::redis::Session;
use resp::{Command, Protocol, Value};
use ring::{HashTags, KeyHash, Point};
use shard_api::router_protocol::{in_database, parse_in, routing_key};
use tokio::time::Instant;

use super::in_flight::InFlight;
use crate::error_replies::error_reply;
use crate::merge::{Gather, encoded};
use crate::scripts::{self, Naming};
use crate::wait_reason::WaitReason;
use crate::walk::Walk;

/// How long scripts are looked for; a client sends them again where that finds nothing.
const LOOKUP_WAIT: Duration = Duration::from_secs(1);

/// A command that is not answered yet, or whose answer waits for those before it.
pub(crate) struct Slot {
    pub(crate) protocol: Protocol,
    pub(crate) database: u8,
    /// Bytes of the command.
    pub(crate) len: usize,
    pub(crate) work: Work,
    /// Apart, for most never wait and all are moved.
    pub(crate) parked: Option<Box<Parked>>,
}

/// When and why a command could not be sent.
pub(crate) struct Parked {
    pub(crate) since: Instant,
    pub(crate) why: WaitReason,
    /// Whether some of the wait was for a handoff.
    pub(crate) handoff: bool,
    /// When it was last sent.
    pub(crate) sent: Instant,
    /// How far a walk was.
    progress: u128,
}

pub(crate) enum Work {
    Done(Bytes),
    /// For one server; `several` keys are all near that point.
    One {
        frame: Bytes,
        point: Point,
        writes: bool,
        several: bool,
        sent: bool,
    },
    Gather(Box<Gather>),
    Walk(Box<Walk>),
    /// A RENAME from one server to another; `None` once that has begun.
    Rename(Option<Box<Command>>),
    /// Scripts are looked for in the cluster, or kept there, before what names them goes on.
    Lookup {
        gather: Box<Gather>,
        then: Box<Naming>,
    },
}

/// Servers take a command for one of database 0 unless it says otherwise.
pub(crate) fn enter_database(frame: &mut Bytes, database: u8) {
    if database != 0 {
        *frame = in_database(frame, database);
    }
}

impl Slot {
    /// Other keys lie by their hash tags than before.
    pub(crate) fn rehash(&mut self, hash_tags: HashTags) {
        let hash = KeyHash { hash_tags, database: self.database };
        match &mut self.work {
            Work::One { frame, point, .. } => {
                *point = routing_key(frame).map_or(*point, |key| hash.point(&key));
            }
            Work::Gather(gather) => gather.rehash(hash),
            Work::Lookup { gather, .. } => {
                gather.rehash(KeyHash { database: scripts::DATABASE, ..hash });
            }
            Work::Walk(walk) => walk.rehash(),
            Work::Done(_) | Work::Rename(_) => {}
        }
    }

    /// What its client sent, as far as that is known still.
    pub(crate) fn command(&self) -> Option<Command> {
        match &self.work {
            Work::One { frame, .. } => {
                let command = Command::parse(frame)?;
                let command = parse_in(&command).map_or(command, |(_, command)| command);
                let is_exec = command.name_is("RINGKV.EXEC");
                Some(if is_exec { Command::new(&["EXEC"]) } else { command })
            }
            Work::Gather(gather) => Some(gather.command()),
            Work::Walk(walk) => Some(Command::new(&[walk.name()])),
            Work::Done(_) | Work::Rename(_) | Work::Lookup { .. } => None,
        }
    }

    /// How long it may wait to be sent, of what others may.
    pub(crate) fn patience(&self, wait: Duration) -> Duration {
        if let Work::Lookup { .. } = self.work { wait.min(LOOKUP_WAIT) } else { wait }
    }

    /// Whether something of it has to be sent.
    pub(crate) fn is_unsent(&self) -> bool {
        match &self.work {
            Work::Done(_) => false,
            Work::One { sent, .. } => !sent,
            Work::Gather(gather) | Work::Lookup { gather, .. } => !gather.unsent().is_empty(),
            Work::Walk(walk) => walk.next_start().is_some(),
            Work::Rename(command) => command.is_some(),
        }
    }

    /// Whether it has to wait for commands over several keys that were sent before it.
    pub(crate) fn is_hindered(&self, in_flight: &InFlight) -> bool {
        match &self.work {
            Work::Done(_) | Work::Walk(_) | Work::Rename(_) | Work::Lookup { .. } => false,
            Work::One { several: true, .. } => in_flight.has_keys(),
            Work::One { point, writes, .. } => in_flight.hinders(*point, *writes),
            Work::Gather(gather) => {
                let hinders = |key: &u32| in_flight.hinders(gather.point(*key), gather.writes());
                gather.unsent().iter().any(hinders)
            }
        }
    }

    /// Whether it goes after everything before it, and before everything behind it.
    pub(crate) fn goes_alone(&self) -> bool {
        match &self.work {
            Work::Done(_) | Work::One { .. } => false,
            Work::Gather(gather) => gather.goes_alone(),
            Work::Walk(_) | Work::Rename(_) | Work::Lookup { .. } => true,
        }
    }

    pub(crate) fn writes(&self) -> bool {
        match &self.work {
            Work::Done(_) => false,
            Work::One { writes, .. } => *writes,
            Work::Gather(gather) | Work::Lookup { gather, .. } => gather.writes(),
            Work::Walk(walk) => walk.writes(),
            Work::Rename(_) => true,
        }
    }

    pub(crate) fn park(&mut self, why: WaitReason, now: Instant) {
        let (handoff, progress) = (why.is_handoff(), self.progress());
        let new = Parked { since: now, why: WaitReason::Lost, handoff, sent: now, progress };
        let parked = self.parked.get_or_insert_with(|| Box::new(new));
        parked.handoff |= handoff;
        parked.why = why;
    }

    /// Its wait, if that is over: the command is done, or a walk has got past what held it up.
    pub(crate) fn take_parked(&mut self, is_done: bool) -> Option<Box<Parked>> {
        self.parked.as_ref()?;
        let progress = self.progress();
        self.parked.take_if(|parked| is_done || parked.progress != progress)
    }

    fn progress(&self) -> u128 {
        if let Work::Walk(walk) = &self.work { walk.progress() } else { 0 }
    }

    /// Takes the answer to a part; `Some` when the command is done.
    pub(crate) fn answer(
        &mut self,
        part: u32,
        reply: Bytes,
        session: &mut Session,
    ) -> Option<Bytes> {
        match &mut self.work {
            Work::Done(_) | Work::Rename(_) => return Some(reply),
            Work::One { .. } => return Some(for_protocol(reply, self.protocol)),
            Work::Gather(gather) | Work::Lookup { gather, .. } => gather.answer(part, &reply),
            Work::Walk(walk) => walk.answer(part, &reply),
        }
        self.finish_if_done(session)
    }

    /// The part was not executed; `Some` when nothing else was missing, because the command has
    /// failed already.
    pub(crate) fn give_back(&mut self, part: u32, session: &mut Session) -> Option<Bytes> {
        match &mut self.work {
            Work::Done(_) | Work::Rename(_) => {}
            Work::One { sent, .. } => *sent = false,
            Work::Gather(gather) | Work::Lookup { gather, .. } => gather.give_back(part),
            Work::Walk(walk) => walk.give_back(part),
        }
        self.finish_if_done(session)
    }

    /// Gives what is unsent an error; `Some` when the command is done with that.
    pub(crate) fn fail(&mut self, error: String, session: &mut Session) -> Option<Bytes> {
        match &mut self.work {
            Work::Done(_) | Work::One { .. } | Work::Rename(_) => return Some(error_reply(&error)),
            Work::Gather(gather) | Work::Lookup { gather, .. } => gather.fail_unsent(error.into()),
            Work::Walk(walk) => walk.fail(error.into()),
        }
        self.finish_if_done(session)
    }

    /// The scripts that were looked for, once that is over: now the command itself can go on.
    pub(crate) fn take_lookup(&mut self) -> Option<(Gather, Naming)> {
        match std::mem::replace(&mut self.work, Work::Done(Bytes::new())) {
            Work::Lookup { gather, then } if gather.is_done() => Some((*gather, *then)),
            other => {
                self.work = other;
                None
            }
        }
    }

    /// The answer to a command of several parts that misses none of them.
    fn finish_if_done(&mut self, session: &mut Session) -> Option<Bytes> {
        let value = match std::mem::replace(&mut self.work, Work::Done(Bytes::new())) {
            Work::Gather(gather) if gather.is_done() => gather.finish(session),
            Work::Walk(walk) if walk.is_done() => walk.finish(),
            unfinished => {
                self.work = unfinished;
                return None;
            }
        };
        Some(encoded(&value, self.protocol))
    }
}

/// Servers answer with the nulls of RESP2 and the other types of RESP3.
fn for_protocol(reply: Bytes, protocol: Protocol) -> Bytes {
    let may_differ = match reply.as_ref() {
        [b'$', b'-', ..] => protocol == Protocol::Resp3,
        [b'$' | b'+' | b'-' | b':', ..] => false,
        _ => protocol == Protocol::Resp3 || !Value::is_resp2(&reply),
    };
    if !may_differ {
        return reply;
    }
    Value::parse(&reply).map_or(reply, |value| encoded(&value, protocol))
}
