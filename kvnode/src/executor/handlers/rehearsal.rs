//! Shell. Finds out which records a command would have to read from disk (ADR 34).
//!
//! A collection's pages or a script's keys become known only as the command runs. It is therefore
//! *rehearsed*: it runs without waiting for the disk, and its writes and its reply are discarded.

use commands::ShardSession;
use resp::Command;
use resp::commands::{CommandSpec, Id, Kind, lookup};
use resp::redis::Reply;
use ring::RangeSet;
use router_protocol::{Header, RequestContext, attempt, parse_exec};
use runner::{Call, Limits, Scripts, collect_keys};
use store::{BatchNo, RecordKey, Scope};
use transactions::units::{Commands, Step};

use super::backend::ShardBackend;
use super::databases::SnapshotJob;
use super::exec::exec;
use super::invocation;
use super::listing::parse_list;
use super::reach::Reach;
use super::receipts::{record_receipt, start_recording};
use super::scanned::ScanJob;
use super::steps::{decode_unit, rehearse_step};
use super::transact::{Effects, Invocation, Prefetch, transact};
use crate::executor::keys::Guards;
use crate::executor::{
    CommandOutcome, Executor, Extent, NotRun, RecordRead, ShardState, Transaction,
};

/// A script or a write that has needed the values of this many of its keys is expected to need the
/// others too. Until then only their headers are read, since it may just replace or delete them.
const VALUES_TO_EXPECT_MORE: usize = 3;

/// The records that a command needs next.
#[derive(Debug, Default)]
pub(crate) struct ReadPlan {
    /// Sorted, and without duplicates.
    pub(crate) cold_reads: Vec<RecordRead>,
    /// Whether these records can lead to others.
    pub(crate) may_need_more: bool,
}

impl Executor {
    /// If a command needs no records but those of its keys, appends them to `reads` and returns
    /// `true`. Such a command need not be rehearsed.
    pub(crate) fn list_records(
        &self,
        database: u8,
        command: &Command,
        reads: &mut Vec<RecordRead>,
    ) -> bool {
        let Some(spec) = valid_spec(command) else { return false };
        let Some(extent) = extent_of_keys(spec.id) else { return false };
        let mut keys = Vec::new();
        let result =
            collect_keys(command, spec, self.state.range_table.key_hash(database), &mut keys);
        reads.extend(keys.into_iter().map(|key| RecordRead { key, extent }));
        result.is_ok()
    }

    /// Runs a router's command ahead of its turn, if it is a command on keys that need not wait.
    /// Otherwise returns `None`, and leaves both the data and the session unchanged. In particular,
    /// no range is blocked, because an earlier RINGKV.RESUME would then unblock it too soon.
    pub(crate) fn overtake(
        &mut self,
        session: &mut ShardSession,
        command: &Command,
    ) -> Option<(Reply, BatchNo)> {
        self.state.wake_waiters();
        let header = session.header.as_ref();
        let spec = valid_spec(command).filter(|_| header.is_none_or(|it| !it.has_digests))?;
        let invocation = invocation(session, header, spec.id, Prefetch::NotStarted);
        let recording = start_recording(&mut self.state.data, session, spec).ok()?;
        let is_exec = spec.id == Id::RingkvExec;
        if !is_exec && !matches!(spec.kind, Kind::Read | Kind::Write) {
            return None;
        }
        let outcome = self.timed(&invocation.context, spec, command, |this| {
            if is_exec {
                exec(
                    &mut this.state,
                    &mut this.scripts,
                    &mut this.script_cache,
                    session,
                    invocation,
                    command,
                )
            } else {
                this.run_keyed(session, invocation, command, spec)
            }
        });
        let finished = match outcome {
            Ok(CommandOutcome::Reply(reply, batch)) => (reply, batch),
            Err(NotRun::Failed(error)) => (error.into_reply(), 0),
            _ => return None,
        };
        if let Some(recording) = recording {
            record_receipt(&mut self.state, recording, session, (spec, command), &finished.0);
        }
        self.state.metrics.count_command(Some(super::traffic::kind_of(spec, command)));
        Some(finished)
    }

    /// Rehearses any command. This changes nothing.
    pub(crate) fn rehearse(&mut self, header: &Header, command: &Command) -> ReadPlan {
        let spec = lookup(command.name());
        let commands = match spec.map(|spec| spec.id) {
            Some(Id::RingkvExec) => parse_exec(command).map_or_else(Vec::new, |transaction| {
                let watch = |key: &[u8]| Command::new(&[b"EXISTS", key]);
                let watched = transaction.watched.iter().map(|watched| watch(&watched.key));
                watched.chain(transaction.commands).collect()
            }),
            Some(Id::RingkvTxn) if let Some((_, Step::Run(part))) = decode_unit(command) => {
                let mut plan = ReadPlan::default();
                for Commands { context, frames } in part.commands {
                    let commands = Vec::from_iter(frames.iter().filter_map(Command::from_frame));
                    rehearse_all(
                        &mut self.state,
                        &mut self.scripts,
                        context,
                        "",
                        &commands,
                        &mut plan,
                    );
                }
                return plan;
            }
            Some(Id::RingkvTxn) => {
                return ReadPlan {
                    cold_reads: rehearse_step(&mut self.state, command),
                    may_need_more: true,
                };
            }
            Some(Id::RingkvAttempt) => Vec::from_iter(attempt::parse(command).map(|it| it.2)),
            _ => vec![command.clone()],
        };
        let mut plan = ReadPlan::default();
        rehearse_all(
            &mut self.state,
            &mut self.scripts,
            header.context,
            spec.map_or("", |spec| spec.name),
            &commands,
            &mut plan,
        );
        plan
    }

    /// Returns the job for a router's command, if that lists or counts keys.
    pub(crate) fn plan_listing(&mut self, database: u8, command: &Command) -> Option<ScanJob> {
        lookup(command.name()).filter(|spec| spec.id == Id::RingkvList)?;
        let (request, kind) = parse_list(command).ok()?;
        let hash = self.state.range_table.key_hash(database);
        let slot = self.state.range_table.slot_of(Scope::Database(database));
        Some(ScanJob { request, kind, hash, slot, now_ms: self.state.now_ms() })
    }

    /// Returns the job for a router's command, if that lists the keys of a snapshot.
    pub(crate) fn plan_snapshot_listing(&self, command: &Command) -> Option<SnapshotJob> {
        let (id, Step::List(list)) = decode_unit(command)? else { return None };
        self.listings
            .snapshot_job(&self.state.range_table, id, list)
            .filter(|_| command.name_is("RINGKV.TXN"))
    }
}

/// Adds what the commands of a request called `name` need to `plan`.
fn rehearse_all(
    state: &mut ShardState,
    scripts: &mut Scripts,
    context: RequestContext,
    name: &'static str,
    commands: &[Command],
    plan: &mut ReadPlan,
) {
    let limits = state.limits.per_request();
    let started = state.metrics.supervisor.start_command(context.user, name);
    let outcome = transact(
        state,
        scripts,
        Effects::Discarded,
        Invocation { context, prefetch: Prefetch::NotStarted, reach: Reach::Shard },
        &RangeSet::default(),
        None,
        |transaction, guards, scripts| {
            plan.may_need_more |= touch_records(commands, transaction, guards, scripts, limits);
            Ok(())
        },
    );
    state.metrics.supervisor.finish_command(started);
    if let Err(NotRun::Cold(reads)) = outcome {
        plan.cold_reads.extend(reads);
        plan.cold_reads.sort_unstable();
        plan.cold_reads.dedup();
    }
}

/// Runs commands only for their lookups. Returns whether their records can lead to others.
fn touch_records(
    commands: &[Command],
    transaction: &mut Transaction<'_>,
    guards: Guards<'_>,
    scripts: &mut Scripts,
    limits: Limits,
) -> bool {
    let mut may_need_more = false;
    for command in commands {
        let spec = valid_spec(command).filter(|spec| matches!(spec.kind, Kind::Read | Kind::Write));
        let Some(spec) = spec else { continue };
        let mut keys = Vec::new();
        if transaction.check_limits().is_err()
            || collect_keys(command, spec, guards.hash, &mut keys).is_err()
        {
            break;
        }
        let n_cold_reads = transaction.cold_reads().len();
        let call = Call { command, spec, keys: &keys };
        let _ = ShardBackend::run_call(call, transaction, guards, Reach::Shard, scripts, limits);
        // The command has stopped at its first cold record, but will need its other keys too.
        if let Some(missed) = transaction.cold_reads().get(n_cold_reads).cloned() {
            touch_other_keys(spec, &keys, &missed, transaction);
        }
        may_need_more |= extent_of_keys(spec.id).is_none();
    }
    may_need_more
}

/// Looks up the keys that a command has not reached, because it has stopped at `missed`.
fn touch_other_keys(
    spec: &CommandSpec,
    keys: &[RecordKey],
    missed: &RecordRead,
    transaction: &mut Transaction<'_>,
) {
    let is_plain_read = spec.kind == Kind::Read && !spec.is_script();
    let mut expects_values = false;
    for (number, key) in (1..).zip(keys) {
        if *key == missed.key {
            expects_values = missed.extent == Extent::Whole
                && (is_plain_read || number >= VALUES_TO_EXPECT_MORE);
        } else if expects_values {
            let _ = transaction.load(key);
        } else {
            let _ = transaction.load_header(key);
        }
    }
}

fn valid_spec(command: &Command) -> Option<&'static CommandSpec> {
    lookup(command.name()).filter(|spec| spec.accepts_arg_count(command.len()))
}

/// For the frequent commands that read nothing but their keys, returns how much of those they read.
/// The pages of a paged string are an exception, which the readers detect.
const fn extent_of_keys(id: Id) -> Option<Extent> {
    match id {
        Id::Get | Id::MGet => Some(Extent::Whole),
        Id::Exists => Some(Extent::Header),
        _ => None,
    }
}
