//! Shell. Dispatches the internal commands that routers send.

use commands::{Chunk, ShardSession};
use resp::Command;
use resp::commands::Id;
use resp::redis::Reply;
use router_protocol::{feed, next_reply, parse_range};
use shard_api::view::{parse_watch, parse_watch_tag};

use super::immediate_reply;
use super::range::ChunkResult;
use super::transact::Invocation;
use crate::executor::{CommandOutcome, Executor, NotRun};

impl Executor {
    pub(super) fn run_internal(
        &mut self,
        session: &mut ShardSession,
        invocation: Invocation,
        command: &Command,
        id: Id,
    ) -> Result<CommandOutcome, NotRun> {
        match id {
            Id::RingkvAttempt => self.attempt(session, invocation, command),
            Id::RingkvFeed => {
                let id = feed::parse_open(command).filter(|_| session.is_router);
                Ok(CommandOutcome::OpenFeed(id.ok_or("ERR only a router can open a feed")?))
            }
            Id::RingkvExec => self.exec(session, invocation, command),
            Id::RingkvHello => immediate_reply(self.hello(session, command)),
            Id::RingkvList => self.list(session, invocation, command),
            Id::RingkvRename => self.rename(session, invocation.context.database, command),
            Id::RingkvResume => {
                let range = parse_range(command)?;
                session.resume(range);
                self.locks.unblock(session.client.id(), range);
                Ok(CommandOutcome::Reply(Reply::Ok, 0))
            }
            Id::RingkvScripts => {
                Err("ERR RINGKV.SCRIPTS takes a header, then a router's command".into())
            }
            Id::RingkvSession => self.acknowledge(session, command),
            Id::RingkvSettle => self.settle(session, command),
            Id::RingkvTxn => self.transaction_step(session, invocation.prefetch, command),
            Id::RingkvWatch => {
                let view = parse_watch(command).ok_or(resp::redis::NOT_AN_INTEGER)?;
                if session.is_router {
                    self.update_quotas(command);
                }
                Ok(CommandOutcome::WatchView(view, parse_watch_tag(command)))
            }
            _ => {
                let done = self.try_chunk(
                    session,
                    invocation.context.database,
                    &Chunk::parse(id, command)?,
                )?;
                let batch = done.depends_on;
                Ok(if done.awaits_sync {
                    CommandOutcome::ReplyWhenDurable(done.into_reply(id), batch)
                } else {
                    CommandOutcome::Reply(done.into_reply(id), batch)
                })
            }
        }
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
