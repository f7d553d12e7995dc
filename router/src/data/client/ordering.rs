//! Pure. Which commands of a pipeline run in a transaction, and which must wait for earlier ones.

use std::ops::RangeInclusive;

use planted::Bug;
use resp::Command;
use resp::commands::{COMMANDS, Id, Kind, lookup};
use ring::{Point, RingRange};

use super::entry::{PipelineEntry, Scope, Work};
use super::halt::Halt;
use super::in_flight::InFlight;
use super::pipeline::Pipeline;
use super::routing::Routing;
use crate::commands::spanning::Stage;

/// After this many refusals for a lock, a command queues for it as a transaction.
const MAX_LOCK_REFUSALS: u32 = 3;
/// A longer command for one shard never joins a transaction or passes a message, because both
/// would copy it.
const MAX_JOINING_BYTES: usize = 128 << 10;
/// A longer series of plain commands ends a run, because it would fill a batch of its own.
const MAX_PLAIN_COMMANDS: usize = 256;

impl Pipeline {
    /// Whether the last unfinished command before this one is a message for another slot.
    pub(crate) fn follows_other_message(&self, position: usize) -> bool {
        let entry = |position| self.find(self.sequence_of(position));
        let mut earlier = (0..position).rev().filter_map(entry);
        earlier.find(|it| !matches!(it.work, Work::Done(_))).is_some_and(|it| {
            it.is_message() && it.slot() != entry(position).and_then(PipelineEntry::slot)
        })
    }

    /// The positions of the run that starts at `first`. Messages among them stay out of its
    /// transactions. `is_held` tells whether this thread's transactions hold a key.
    pub(crate) fn run_from(
        &self,
        first: usize,
        routing: &Routing,
        is_held: impl Fn(Point) -> bool,
    ) -> RangeInclusive<usize> {
        let mut last = first;
        let mut n_plain = 0;
        let mut has_message = false;
        let first_slot = self.find(self.sequence_of(first)).and_then(PipelineEntry::slot);
        for (position, entry) in self.behind(first) {
            if matches!(entry.work, Work::Done(_)) {
                continue;
            }
            let leaves_slot = || last > first || first_slot.is_none() || entry.slot() != first_slot;
            if entry.is_passable_message() {
                has_message = true;
            } else if has_message && !entry.may_pass_message() {
                break;
            } else if entry.needs_transaction(routing, &is_held)
                || entry.is_strict && leaves_slot() && entry.may_join_transaction(routing)
            {
                last = position;
                n_plain = 0;
            } else if n_plain < MAX_PLAIN_COMMANDS && entry.may_join_transaction(routing) {
                n_plain += 1;
            } else {
                break;
            }
        }
        first..=last
    }
}

impl PipelineEntry {
    /// Whether this is a PUBLISH or SPUBLISH outside any script or transaction.
    pub(crate) const fn is_message(&self) -> bool {
        matches!(self.timing.command, Some(Id::Publish | Id::SPublish))
    }

    /// Whether this is a message that later commands may pass while it waits for earlier ones.
    pub(crate) const fn is_passable_message(&self) -> bool {
        self.is_message() && !self.is_strict
    }

    /// Whether this is such a message, and nothing but the order has kept it from being sent.
    pub(crate) fn is_held_message(&self) -> bool {
        self.is_passable_message() && self.has_unsent_parts() && self.wait.is_none()
    }

    /// Whether the command may be sent before an earlier message. It must not publish, and its
    /// reply must be short. Long replies could fill the memory while they wait for that of the
    /// message, which may arrive behind them on the same connection.
    #[cold]
    pub(crate) fn may_pass_message(&self) -> bool {
        self.len <= MAX_JOINING_BYTES
            && self.request().is_some_and(|request| request.commands().iter().all(has_short_reply))
    }

    /// Whether the command spans slots, is a cached script, or should queue for its key: because
    /// this thread's transactions hold that key, or because the command keeps meeting locks.
    #[inline]
    pub(crate) fn needs_transaction(
        &self,
        routing: &Routing,
        is_held: impl Fn(Point) -> bool,
    ) -> bool {
        let should_join = match (&self.work, &self.wait) {
            (Work::Spanning(_), _) => return true,
            (_, Some(wait)) if wait.lock_refusals >= MAX_LOCK_REFUSALS => true,
            (Work::One { point, .. }, None) => is_held(*point) || self.is_cached_script(),
            _ => false,
        };
        should_join && self.may_join_transaction(routing)
    }

    /// Whether a transaction can run this plain command just as its shard would.
    pub(crate) fn may_join_transaction(&self, routing: &Routing) -> bool {
        let Some(spec) = self.timing.command.and_then(|id| COMMANDS.get(id as usize)) else {
            return false;
        };
        // Only a shard can list a colocated database, or knows versions and access times.
        let may_list = (spec.is_script() || spec.id == Id::Exec)
            && routing.key_hash(self.context.database).is_colocated()
            && !self.is_cached_script();
        let needs_shard = may_list
            || spec.id == Id::Object
            || spec.kind == Kind::PubSub
            || spec.name.starts_with("ringkv.");
        match &self.work {
            Work::One { frame, pinned, .. } => {
                let text_bytes = pinned.as_ref().map_or(0, |source| source.text.len());
                !needs_shard && frame.len() + text_bytes <= MAX_JOINING_BYTES
            }
            Work::Gather(gather) => gather.is_atomic(),
            _ => false,
        }
    }

    /// Whether the command must wait for earlier multi-key requests.
    pub(crate) fn has_conflict(&self, in_flight: &InFlight) -> bool {
        match &self.work {
            Work::Done(_) | Work::Walk(_) | Work::Task(_) | Work::Lookup { .. } => false,
            Work::Blocking(_) | Work::Spanning(_) => false,
            Work::One { point, writes, scope: Scope::Key, .. } => {
                in_flight.conflicts(*point, *writes)
            }
            Work::One { .. } => in_flight.has_keys(),
            Work::Gather(gather) => {
                // The pipeline records only one slot for each command that overtakes a script.
                let conflicts = |key: &u32| {
                    let point = gather.point(*key);
                    in_flight.conflicts(point, gather.writes())
                        || in_flight.may_overtake_script(point)
                };
                gather.unsent().iter().any(conflicts)
            }
        }
    }

    /// Whether the command must run after all earlier commands and before all later ones.
    pub(crate) fn is_exclusive(&self) -> bool {
        match &self.work {
            _ if self.selects.is_some() => true,
            Work::One { scope: Scope::Trial(_), .. } | Work::Spanning(_) => true,
            Work::Done(_) | Work::One { .. } => false,
            Work::Gather(gather) => gather.is_exclusive(),
            Work::Walk(_) | Work::Task(_) | Work::Lookup { .. } | Work::Blocking(_) => true,
        }
    }

    /// What becomes of the later commands of a strict pipeline if this one is lost.
    pub(crate) fn halt_if_lost(&self) -> Option<Halt> {
        match &self.work {
            _ if planted::is(Bug::CommandsPassLostWrite) => None,
            // The request that waits for the lookup may write.
            Work::Lookup { .. } => Some(Halt::LostWrite),
            _ if self.writes() => Some(Halt::LostWrite),
            // A command such as CLIENT LIST reads no data.
            Work::Task(_) => None,
            _ => Some(Halt::Temporary),
        }
    }

    /// The slot of a request for one shard. The shard keeps the order of the requests for a slot,
    /// also when it refuses one.
    pub(crate) fn slot(&self) -> Option<RingRange> {
        if let Work::One { point, .. } = self.work { Some(point.slot()) } else { None }
    }

    /// Whether this is a script whose client caches the result. Only a transaction tells the router
    /// which keys it reads.
    #[inline]
    pub(crate) fn is_cached_script(&self) -> bool {
        self.context.is_tracked
            && match &self.work {
                Work::One { scope: Scope::Script(_) | Scope::Trial(_), .. } => true,
                Work::Spanning(spanning) => spanning.script.is_some(),
                _ => false,
            }
    }

    /// Whether this cached script, which is in flight, went to its shard instead of a transaction.
    #[cold]
    pub(super) fn is_at_shard(&self, routing: &Routing) -> bool {
        match &self.work {
            Work::Spanning(spanning) => spanning.stage == Stage::AtShard,
            _ => !self.needs_transaction(routing, |_| false),
        }
    }
}

fn has_short_reply(command: &Command) -> bool {
    lookup(command.name()).is_some_and(|spec| spec.has_short_reply(command))
}
