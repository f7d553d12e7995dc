//! Shell. Dispatches the internal commands that routers send.

use commands::{Chunk, ShardSession};
use resp::Command;
use resp::commands::Id;
use resp::redis::Reply;
use router_protocol::{RangeRefusal, feed, next_reply, parse_range};
use shard_api::view::{parse_watch, parse_watch_tag};
use transactions::units::Step;

use super::attempt::attempt;
use super::exec::exec;
use super::handshake::hello;
use super::listing::list;
use super::range::{ChunkResult, try_chunk};
use super::receipts::{acknowledge, settle};
use super::rename::rename;
use super::steps::{MALFORMED, decode, decode_unit, run_step};
use super::transact::{Invocation, Prefetch};
use super::units::unit_step;
use crate::executor::{CommandOutcome, Executor, NotRun};

impl Executor {
    pub(super) fn run_internal(
        &mut self,
        session: &mut ShardSession,
        invocation: Invocation,
        command: &Command,
        id: Id,
    ) -> Result<CommandOutcome, NotRun> {
        let Self { state, listings, scripts, script_cache, .. } = self;
        let database = invocation.context.database;
        match id {
            Id::RingkvAttempt => attempt(state, scripts, session, invocation, command),
            Id::RingkvFeed => {
                let id = feed::parse_open(command).filter(|_| session.is_router);
                Ok(CommandOutcome::OpenFeed(id.ok_or("ERR only a router can open a feed")?))
            }
            Id::RingkvExec => exec(state, scripts, script_cache, session, invocation, command),
            Id::RingkvHello => hello(state, &self.access, session, command),
            Id::RingkvList => list(state, listings, session, invocation, command),
            Id::RingkvRename => rename(state, session, database, command),
            Id::RingkvResume => {
                let range = parse_range(command)?;
                session.resume(range);
                state.locks.unblock(session.client.id(), range);
                Ok(CommandOutcome::Reply(Reply::Ok, 0))
            }
            Id::RingkvScripts => {
                Err("ERR RINGKV.SCRIPTS takes a header, then a router's command".into())
            }
            Id::RingkvSession => {
                acknowledge(&mut state.data, &mut self.receipts_memory, session, command)
            }
            Id::RingkvSettle => settle(state, session, command),
            Id::RingkvTxn => self.transaction_step(session, invocation.prefetch, command),
            Id::RingkvWatch => {
                let view = parse_watch(command).ok_or(resp::redis::NOT_AN_INTEGER)?;
                if session.is_router {
                    self.eviction.update_quotas(state, command);
                }
                Ok(CommandOutcome::WatchView(view, parse_watch_tag(command)))
            }
            _ => {
                let done =
                    try_chunk(state, listings, session, database, &Chunk::parse(id, command)?)?;
                let batch = done.depends_on;
                Ok(if done.awaits_sync {
                    CommandOutcome::ReplyWhenDurable(done.into_reply(id), batch)
                } else {
                    CommandOutcome::Reply(done.into_reply(id), batch)
                })
            }
        }
    }

    /// Runs RINGKV.TXN. Steps have no order among each other, so a refusal blocks no range.
    fn transaction_step(
        &mut self,
        session: &ShardSession,
        prefetch: Prefetch,
        command: &Command,
    ) -> Result<CommandOutcome, NotRun> {
        let outcome = self.try_step(session, prefetch, command);
        self.state.locks.charge_memory();
        let refusal = match outcome {
            Err(NotRun::Refused(refusal)) => refusal,
            Err(NotRun::CaptureFull(range, _)) => RangeRefusal::Frozen(range),
            outcome => return outcome,
        };
        self.state.metrics.refused.inc();
        Err(refusal.text_for_router().into())
    }

    fn try_step(
        &mut self,
        session: &ShardSession,
        prefetch: Prefetch,
        command: &Command,
    ) -> Result<CommandOutcome, NotRun> {
        let Self { state, listings, scripts, .. } = self;
        if let Some((id, mut step)) = decode_unit(command).filter(|_| session.is_router) {
            if let Step::Run(part) = &mut step
                && part.ticket.is_none()
                && !session.may_park(command)
            {
                part.patience = std::time::Duration::ZERO;
            }
            return unit_step(state, listings, scripts, session, prefetch, id, step);
        }
        state.check_admission(session)?;
        if command.len() == 3 && command.arg_is(1, "DISCARD") && command.arg_is(2, "DAMAGED") {
            state.check_backlog()?;
            let reply = Reply::count(state.discard_damaged_records());
            return Ok(CommandOutcome::ReplyWhenDurable(reply, state.data.writer.last_batch()));
        }
        let (id, request) = decode(command).filter(|_| session.is_router).ok_or(MALFORMED)?;
        run_step(state, listings, session, prefetch, id, request, Vec::new())
    }
}

impl ChunkResult {
    fn into_reply(self, id: Id) -> Reply {
        let next = next_reply(self.next);
        let result = match id {
            Id::RingkvScan => Reply::Array(self.keys.into_iter().map(Reply::Bulk).collect()),
            _ => Reply::Integer(i64::try_from(self.n_keys).unwrap_or(i64::MAX)),
        };
        Reply::Array(vec![next, result])
    }
}
