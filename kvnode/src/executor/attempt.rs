//! Shell. Executes one attempt at a blocking command, and wakes the waiters of written keys.

use commands::{CommandError, Session};
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, lookup};
use resp::redis::{Awaited, Blocking, Reply, latest_id_arguments};
use shard_api::router_protocol::attempt::{self, Mode, Unfinished};
use shard_api::router_protocol::feed::Event;
use shell::clock::since_boot;
use store::RecordKey;

use super::transaction::ShardData;
use super::{Blocked, CommandOutcome, Executor, ExecutorLimits, Transaction};
use super::{collect_keys, run_one};

const MALFORMED: &str = "ERR RINGKV.ATTEMPT takes a waiter, a mode and a blocking command";

impl Executor {
    /// Runs RINGKV.ATTEMPT.
    pub(super) fn attempt(
        &mut self,
        session: &Session,
        command: &Command,
    ) -> Result<CommandOutcome, Blocked> {
        let (waiter, mode, command) = attempt::parse(command).ok_or(MALFORMED)?;
        let spec = lookup(command.name()).filter(|spec| spec.accepts_arg_count(command.len()));
        let spec = spec.ok_or(MALFORMED)?;
        let Blocking { awaited, .. } = Blocking::of(spec.id, &command).ok_or(MALFORMED)?;
        self.check_admission(session)?;
        let mut keys = Vec::new();
        collect_keys(&command, spec, self.key_hash(), &mut keys)?;
        self.check_keys(session, spec, &keys)?;
        if mode != Mode::Peek {
            self.traffic.record(self.database, &keys);
        }
        let (limits, on_cold) = (self.limits, self.attempt.on_cold());
        let (mut space, ..) = self.begin_transaction(session.blocked_ranges());
        space.set_on_cold(on_cold);
        space.stage(limits.max_atomic_bytes);
        let is_group = matches!(awaited, Awaited::GroupEntry(_));
        let found = match run_one(&command, spec, &keys, &mut space, limits) {
            Ok(Reply::Null | Reply::NullArray) => None,
            // As in Redis, a client keeps waiting while its key has another type. With several
            // keys, the error would hide the elements of the other keys.
            Err(CommandError::Redis(text))
                if text.starts_with("WRONGTYPE")
                    && (mode != Mode::First && keys.len() == 1 && !is_group) =>
            {
                None
            }
            outcome => Some(outcome),
        };
        space.check_warm()?;
        // An XREADGROUP that finds nothing still updates its consumer. If every retry did, the
        // consumers of a group would keep waking each other.
        let may_pop = mode == Mode::Retry || planted::is(Bug::PeekPops);
        if mode == Mode::First || may_pop && matches!(found, Some(Ok(_))) {
            space.commit();
        }
        let is_waiting = found.is_none();
        let reply = match found {
            None => {
                Unfinished::Waiting(latest_ids(spec, &command, &keys, &mut space, limits)?).reply()
            }
            Some(_) if mode == Mode::Peek => Unfinished::Ready.reply(),
            Some(outcome) => outcome.unwrap_or_else(|error| Reply::Error(error.into_text())),
        };
        let batch = space.depends_on();
        if is_waiting {
            if matches!(spec.id, Id::BLMove | Id::BRPopLPush) {
                keys.truncate(1);
            }
            let now = since_boot();
            self.data.waiters.expire(now);
            // Earlier writes are for the waiters that were there before this one.
            self.wake_waiters();
            self.data.waiters.register(waiter, keys, awaited, now);
        } else if mode != Mode::Peek {
            self.data.waiters.remove(waiter);
            self.wake_waiters();
        }
        Ok(CommandOutcome::Reply(reply, batch))
    }

    /// Sends the wake-ups for the writes so far. They leave once those writes are released.
    #[inline]
    pub(super) fn wake_waiters(&mut self) {
        let ShardData { writer, waiters, broker, .. } = &mut self.data;
        if !waiters.has_writes() {
            return;
        }
        for waiter in waiters.take_wakeups(|key| !matches!(writer.get(key), Ok((None, _)))) {
            broker.send(waiter.feed, writer.last_batch(), &Event::Wake(waiter.number));
        }
    }
}

/// Returns the ID of the last entry for each stream that an XREAD reads from `$`.
fn latest_ids(
    spec: &CommandSpec,
    command: &Command,
    keys: &[RecordKey],
    space: &mut Transaction<'_>,
    limits: ExecutorLimits,
) -> Result<Vec<String>, CommandError> {
    let latest_id = |(index, _): (usize, usize)| {
        let (key, spec) = keys.get(index).zip(lookup(b"XREVRANGE")).ok_or(MALFORMED)?;
        let command = Command::new(&[b"XREVRANGE", key.key(), b"+", b"-", b"COUNT", b"1"]);
        let entries = run_one(&command, spec, std::slice::from_ref(key), space, limits)?;
        Ok(match first(&entries).and_then(first) {
            Some(Reply::Bulk(id)) => String::from_utf8_lossy(id).into_owned(),
            _ => "0-0".to_owned(),
        })
    };
    latest_id_arguments(spec, command).into_iter().map(latest_id).collect()
}

fn first(reply: &Reply) -> Option<&Reply> {
    if let Reply::Array(elements) = reply { elements.first() } else { None }
}
