//! Shell. Executes a read that proves without locks that its keys have not changed (ADR 70).

use commands::ShardSession;
use planted::Bug;
use resp::Command;
use resp::commands::CommandSpec;
use resp::redis::{EventClasses, Reply};
use router_protocol::marked::{self, Notice};
use runner::MAX_SKEW_MICROS;
use store::RecordKey;

use super::transact::Invocation;
use crate::executor::{CommandOutcome, Executor, NotRun};

const NOT_ALLOWED: &str = "ERR only reads of declared keys can be sent with a mark";

impl Executor {
    /// Runs a read with all its usual checks, and tells if one of its keys may have changed since
    /// the mark in its header, or has expired by another shard's clock.
    #[inline(never)]
    pub(super) fn run_marked(
        &mut self,
        keys: &mut Vec<RecordKey>,
        session: &ShardSession,
        invocation: Invocation,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<CommandOutcome, NotRun> {
        let header = session.header.as_ref().filter(|_| marked::is_allowed(spec));
        let header = header.ok_or(NOT_ALLOWED)?;
        // The first round has counted the lookups, and has reported the misses.
        let is_repeat = header.is_repeat;
        let data = &mut self.state.data;
        let (lookups, classes) = (data.stats.lookups, data.broker.notified_classes);
        if is_repeat {
            data.broker.notified_classes = classes.without(EventClasses::KEY_MISS);
        }
        data.earliest_expiry_ms = u64::MAX;
        let outcome = self.run_with_key_buffer(keys, session, invocation, command, spec);
        let data = &mut self.state.data;
        if is_repeat {
            data.broker.notified_classes = classes;
            (data.stats.lookups.hits, data.stats.lookups.misses) = (lookups.hits, lookups.misses);
        }
        let Ok(CommandOutcome::Reply(result, batch)) = outcome else { return outcome };
        let mark = header.since.map_or_else(|| header.point.0.try_into().unwrap_or(0), u64::from);
        // Keys with one expiry time must vanish together, whichever shard's clock is ahead.
        let expires_soon = data.earliest_expiry_ms != u64::MAX
            && data.earliest_expiry_ms <= data.clock.expiry_now() + MAX_SKEW_MICROS / 1_000;
        // This comes after the read, whose removal of an expired key is a change too.
        let marks = data.writer.marks();
        let is_latest = marks.is_latest(mark);
        let has_changed = expires_soon
            || !is_latest && !marks.are_unchanged(mark, keys.iter().map(RecordKey::point));
        let reply = if header.since.is_some() {
            let has_notice = has_changed || header.wants_mark && !is_latest;
            if has_notice {
                Notice { mark: marks.issue(), has_changed }.wrap(result)
            } else {
                result
            }
        } else if let Reply::Error(_) = result {
            result
        } else {
            let has_result = !has_changed || planted::is(Bug::RunKeepsFlaggedRead);
            marked::reply(marks.issue().into(), has_result.then_some(result))
        };
        Ok(CommandOutcome::Reply(reply, batch))
    }
}
