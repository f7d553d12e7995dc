//! Shell. Executes one attempt at a blocking command.

use commands::{CommandError, Session};
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, lookup};
use resp::redis::{Awaited, Blocking, Reply, latest_id_arguments};
use shard_api::router_protocol::attempt::{self, Mode, Unfinished};
use shell::clock::since_boot;
use store::RecordKey;

use super::transact::{Effects, Finished, Invocation};
use crate::executor::keys::collect_keys;
use crate::executor::{CommandOutcome, Executor, ExecutorLimits, NotRun, Transaction};

const MALFORMED: &str = "ERR RINGKV.ATTEMPT takes a waiter, a mode and a blocking command";

/// What an attempt has found.
enum Found {
    /// The client must wait. Holds the stream ID that each `$` in the command stands for.
    Nothing(Vec<String>),
    /// A result that ends the wait.
    Result(Result<Reply, CommandError>),
}

impl Executor {
    /// Runs RINGKV.ATTEMPT.
    pub(super) fn attempt(
        &mut self,
        session: &Session,
        invocation: Invocation,
        command: &Command,
    ) -> Result<CommandOutcome, NotRun> {
        let (waiter, mode, command) = attempt::parse(command).ok_or(MALFORMED)?;
        let spec = lookup(command.name()).filter(|spec| spec.accepts_arg_count(command.len()));
        let spec = spec.ok_or(MALFORMED)?;
        let Blocking { awaited, .. } = Blocking::of(spec.id, &command).ok_or(MALFORMED)?;
        self.check_admission(session)?;
        let mut keys = Vec::new();
        collect_keys(&command, spec, self.range_table.key_hash(invocation.database), &mut keys)?;
        self.check_keys(session, invocation.database, &command, spec, &keys)?;
        let limits = self.limits;
        let Finished { result, depends_on } = self.transact(
            Effects::Staged,
            invocation,
            session.blocked_ranges(),
            (mode != Mode::Peek).then_some(keys.as_slice()),
            |transaction, _, _| {
                Ok(run(mode, &awaited, &command, spec, &keys, transaction, limits)?)
            },
        )?;
        let found = result?;
        let is_waiting = matches!(found, Found::Nothing(_));
        let reply = match found {
            Found::Nothing(latest_ids) => Unfinished::Waiting(latest_ids).reply(),
            Found::Result(_) if mode == Mode::Peek => Unfinished::Ready.reply(),
            Found::Result(result) => result.unwrap_or_else(CommandError::into_reply),
        };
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
        Ok(CommandOutcome::Reply(reply, depends_on))
    }
}

/// Runs a blocking command once, and rolls it back unless it should take effect.
fn run(
    mode: Mode,
    awaited: &Awaited,
    command: &Command,
    spec: &CommandSpec,
    keys: &[RecordKey],
    transaction: &mut Transaction<'_>,
    limits: ExecutorLimits,
) -> Result<Found, CommandError> {
    let result = transaction.run(command, spec, keys, limits);
    let must_wait = match result {
        Ok(Reply::Null | Reply::NullArray) => true,
        // As in Redis, a client keeps waiting while its key has another type. With several keys,
        // the error would hide the elements of the other keys.
        Err(CommandError::WrongType) => {
            mode != Mode::First && keys.len() == 1 && !matches!(awaited, Awaited::GroupEntry(_))
        }
        _ => false,
    };
    let found = if must_wait {
        // A rehearsal does not make these lookups, so no prefetch would read their records.
        transaction.wait_for_disk();
        Found::Nothing(latest_ids(spec, command, keys, transaction, limits)?)
    } else {
        Found::Result(result)
    };
    // An XREADGROUP that finds nothing still updates its consumer. If every retry did, the
    // consumers of a group would keep waking each other. Nor do such retries count as lookups.
    let may_pop = mode == Mode::Retry || planted::is(Bug::PeekPops);
    let takes_effect = mode == Mode::First || may_pop && matches!(found, Found::Result(Ok(_)));
    if !takes_effect {
        transaction.roll_back();
    }
    Ok(found)
}

/// Returns the ID of the last entry for each stream that an XREAD reads from `$`.
fn latest_ids(
    spec: &CommandSpec,
    command: &Command,
    keys: &[RecordKey],
    transaction: &mut Transaction<'_>,
    limits: ExecutorLimits,
) -> Result<Vec<String>, CommandError> {
    let latest_id = |(index, _): (usize, usize)| {
        let (key, spec) = keys.get(index).zip(lookup(b"XREVRANGE")).ok_or(MALFORMED)?;
        let command = Command::new(&[b"XREVRANGE", key.key(), b"+", b"-", b"COUNT", b"1"]);
        let entries =
            transaction.run_uncounted(&command, spec, std::slice::from_ref(key), limits)?;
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
