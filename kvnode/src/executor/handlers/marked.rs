//! Shell. Executes a shard's part of a read across shards that takes no locks (ADR 70).

use commands::Session;
use resp::Command;
use resp::commands::CommandSpec;
use resp::redis::{EventClasses, Reply};
use router_protocol::marked::{self, Mark};
use runner::MAX_SKEW_MICROS;
use store::RecordKey;

use super::transact::Invocation;
use crate::executor::{CommandOutcome, Executor, NotRun};

const NOT_ALLOWED: &str = "ERR only MGET and EXISTS can be sent with a mark";

impl Executor {
    /// Runs a read with all its usual checks, and withholds the result if one of its keys may have
    /// changed since `mark`, or has expired by another shard's clock.
    #[inline(never)]
    pub(super) fn run_marked(
        &mut self,
        mark: Mark,
        session: &Session,
        invocation: Invocation,
        command: &Command,
        spec: &CommandSpec,
    ) -> Result<CommandOutcome, NotRun> {
        if !marked::is_allowed(spec.id) {
            return Err(NOT_ALLOWED.into());
        }
        // The first round has counted the lookups, and has reported the misses.
        let is_repeat = session.header.is_some_and(|header| header.is_repeat);
        let lookups = self.data.stats.lookups;
        let classes = self.data.broker.notified_classes;
        if is_repeat {
            self.data.broker.notified_classes = classes.without(EventClasses::KEY_MISS);
        }
        self.data.earliest_expiry_ms = u64::MAX;
        let mut keys = Vec::with_capacity(command.len());
        let outcome = self.run_with_key_buffer(&mut keys, session, invocation, command, spec);
        if is_repeat {
            self.data.broker.notified_classes = classes;
            self.data.stats.lookups.hits = lookups.hits;
            self.data.stats.lookups.misses = lookups.misses;
        }
        match outcome? {
            CommandOutcome::Reply(result, batch) if !matches!(result, Reply::Error(_)) => {
                // Keys with one expiry time must vanish together, whichever shard's clock is ahead.
                let latest_ms = self.data.clock.expiry_now() + MAX_SKEW_MICROS / 1_000;
                // This comes after the read, whose removal of an expired key is a change too.
                let marks = self.data.writer.marks();
                let is_current = self.data.earliest_expiry_ms > latest_ms
                    && marks.are_unchanged(mark, keys.iter().map(RecordKey::point));
                let reply = marked::reply(marks.issue(), is_current.then_some(result));
                Ok(CommandOutcome::Reply(reply, batch))
            }
            failure => Ok(failure),
        }
    }
}
