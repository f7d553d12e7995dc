//! Shell. WATCH and EXEC. A transaction's commands run without interleaving and commit in one
//! batch, unless a watched key has changed.

use commands::{Growth, ShardSession};
use planted::Bug;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::{Reply, WatchedKey, may_be_queued, parse_database};
use router_protocol::parse_exec;
use runner::{Call, exec_abort_reply, run_queued};
use store::RecordKey;

use super::backend::ShardBackend;
use super::transact::{Effects, Finished, Invocation};
use crate::executor::eviction::check_room;
use crate::executor::{CommandOutcome, Executor, NotRun};

/// A command of a transaction, with its keys.
type Queued<'a> = (&'a Command, &'static CommandSpec, Vec<RecordKey>);

const MALFORMED: &str = "ERR RINGKV.EXEC takes keys and versions, then commands on keys";

impl Executor {
    /// Runs WATCH for a direct client by storing the keys' versions in its session.
    pub(super) fn watch(
        &mut self,
        session: &mut ShardSession,
        invocation: Invocation,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<CommandOutcome, NotRun> {
        let outcome = self.run_keyed(session, invocation, command, spec)?;
        let CommandOutcome::Reply(Reply::Array(versions), batch) = outcome else {
            return Ok(outcome);
        };
        let watched = (1..).zip(versions).filter_map(|(index, version)| {
            let Reply::Integer(version) = version else { return None };
            Some(WatchedKey::new(command.arg_bytes(index)?, version))
        });
        Ok(CommandOutcome::Reply(session.client.watch(watched), batch))
    }

    /// Runs RINGKV.EXEC. If any of its commands cannot run, none is applied.
    pub(super) fn exec(
        &mut self,
        session: &ShardSession,
        invocation: Invocation,
        command: &Command,
    ) -> Result<CommandOutcome, NotRun> {
        let resp::redis::Transaction { watched, mut commands, .. } =
            parse_exec(command).ok_or(MALFORMED)?;
        if !session.is_router {
            let role = session.client.role();
            self.script_cache.resolve_all(&mut commands, role);
        }
        self.check_admission(session)?;
        let hash = self.range_table.key_hash(invocation.context.database);
        let versions: Vec<_> =
            watched.iter().map(|key| (RecordKey::of(hash, &key.key), key.version)).collect();
        let guards = self.guards(session, invocation.context.database);
        for (key, _) in &versions {
            guards.check(key, false)?;
        }
        let mut queued = Vec::with_capacity(commands.len());
        let mut growth = Growth::None;
        for command in &commands {
            let spec = lookup(command.name()).filter(|spec| spec.accepts_arg_count(command.len()));
            let spec = spec.filter(|spec| may_be_queued(spec)).ok_or(MALFORMED)?;
            // Only a router runs a transaction that switches databases.
            if spec.id == Id::Select
                && command.arg(1).map(parse_database) != Some(Ok(hash.database))
            {
                return Err(MALFORMED.into());
            }
            let mut keys = Vec::new();
            invocation.reach.collect_keys(command, spec, hash, &mut keys)?;
            let is_write = spec.kind == Kind::Write;
            if queued.is_empty() || !planted::is(Bug::ExecChecksFirstCommand) {
                for key in &keys {
                    guards.check(key, is_write && !spec.is_script())?;
                }
            }
            let needed = spec.growth(command);
            self.data.check_quota(&keys, needed)?;
            growth = growth.max(needed);
            queued.push((command, spec, keys));
        }
        self.locks.check_waiters_of_all(queued.iter().map(|(_, spec, keys)| (*spec, &keys[..])))?;
        queued.iter().for_each(|(.., keys)| self.locks.note_served(session, keys));
        if growth == Growth::Data || queued.iter().any(|(_, spec, _)| spec.is_script()) {
            check_room(&mut self.data, Some(invocation.context.database))?;
        }
        self.check_capacity(growth)?;
        self.run_unless_changed(session, invocation, &versions, &queued)
    }

    fn run_unless_changed(
        &mut self,
        session: &ShardSession,
        invocation: Invocation,
        watched: &[(RecordKey, i64)],
        queued: &[Queued<'_>],
    ) -> Result<CommandOutcome, NotRun> {
        let limits = self.limits.for_session(session);
        let keyed = queued.iter().filter(|(_, spec, _)| spec.keys.first > 0);
        let mut has_started = false;
        let Finished { result, depends_on } = self.transact(
            Effects::Staged,
            invocation,
            session.blocked_ranges(),
            keyed.map(|(.., keys)| keys.as_slice()),
            |transaction, guards, scripts| {
                for (key, version) in watched {
                    if transaction.has_changed(key, *version)?
                        && !planted::is(Bug::ExecIgnoresWatch)
                    {
                        return Ok(Reply::NullArray);
                    }
                }
                has_started = true;
                let calls = queued.iter().map(|(command, spec, keys)| Call { command, spec, keys });
                ShardBackend::with(transaction, guards, invocation.reach, |backend| {
                    run_queued(calls, backend, scripts, limits)
                })
            },
        )?;
        let reply = match result {
            Ok(reply) => reply,
            Err(error) if has_started => {
                let commands = Vec::from_iter(queued.iter().map(|(it, ..)| (*it).clone()));
                let supervisor = &self.metrics.supervisor;
                supervisor.record_abort(invocation.context, &commands, &error.to_string());
                exec_abort_reply(error)
            }
            Err(error) => error.into_reply(),
        };
        Ok(CommandOutcome::Reply(reply, depends_on))
    }
}
