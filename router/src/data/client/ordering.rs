//! Pure. Decides when and how each command of a pipeline starts, so that they take effect in order.
//!
//! A command may follow those in flight only if their shards keep the order. Otherwise it waits,
//! and then starts a *run*, which it shares with the later commands that would wait for it.

use std::ops::RangeInclusive;

use planted::Bug;
use resp::commands::{COMMANDS, CommandSpec, Id, Kind};
use resp::redis::mentions_publish;
use ring::{ClusterVersion, Feature, Point};
use router_protocol::marked;

use super::entry::{Order, PipelineEntry, Scope, Work};
use super::halt::Halt;
use super::in_flight::{InFlight, Traits};
use super::pipeline::Pipeline;
use super::routing::Routing;
use crate::commands::marked_read::MAX_KEYS;
use crate::commands::spanning::Stage;

/// After this many refusals for a lock, a command queues for it as a transaction.
const MAX_LOCK_REFUSALS: u32 = 3;
/// A longer command for one shard never joins a transaction, which would copy it.
const MAX_JOINING_BYTES: usize = 512 << 10;
/// A longer series of commands that need no transaction ends a run.
const MAX_PLAIN_COMMANDS: usize = 256;

/// The positions of the commands that start together.
pub(crate) type Run = RangeInclusive<usize>;

/// What to do with a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// It has nothing to send, so go on with the next one.
    Skip,
    /// It and all later commands wait for the requests in flight.
    Wait,
    /// Take the next step of a blocking command.
    Block,
    /// Reserve memory for its reply of this many bytes, which was dropped. Then decide again.
    Reserve(usize),
    /// Start it, unless it has to fail.
    Start(Start),
}

/// How a command starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// As requests to the owners of its keys. Later commands may follow.
    Pipelined,
    /// The same, but later commands wait for its reply.
    Exclusive,
    Task,
    /// As a read with marks. Later reads may join its round.
    Marked,
    /// In the transaction service, as the first of a run.
    Transaction(Run),
}

/// What a decision depends on, besides the client's own commands.
pub(crate) struct Conditions<'a, F> {
    pub(crate) routing: &'a Routing,
    pub(crate) version: ClusterVersion,
    /// False while reads with marks keep failing.
    pub(crate) tries_marks: bool,
    /// Tells whether this thread's transactions hold a key.
    pub(crate) is_held: F,
}

/// Decides on the command at this position. All earlier ones have been sent.
#[inline]
pub(crate) fn decide(
    pipeline: &Pipeline,
    position: usize,
    in_flight: &InFlight,
    conditions: &Conditions<impl Fn(Point) -> bool>,
) -> Decision {
    let Some(entry) = pipeline.get(position) else { return Decision::Skip };
    if !entry.has_unsent_parts() {
        let runs_alone = entry.is_exclusive() && !entry.marking.is_in_round;
        return if runs_alone { Decision::Wait } else { Decision::Skip };
    }
    if let Some(n_bytes @ 1..) = entry.wait.as_ref().map(|wait| wait.dropped_bytes) {
        return Decision::Reserve(n_bytes);
    }
    let allows_runs = || conditions.version.allows(Feature::MarkedRuns);
    if in_flight.round.is_some() {
        let may_join = allows_runs() && entry.may_be_marked(&conditions.is_held);
        return if may_join { Decision::Start(Start::Marked) } else { Decision::Wait };
    }
    let needs_transaction = entry.needs_transaction(conditions.routing, &conditions.is_held);
    if in_flight.count() > 0 {
        let may_follow = !needs_transaction && !entry.is_exclusive() && entry.may_follow(in_flight);
        return if may_follow { Decision::Start(Start::Pipelined) } else { Decision::Wait };
    }
    if entry.marking.is_repeat() && entry.may_be_marked(&conditions.is_held) {
        return Decision::Start(Start::Marked);
    }
    // A command that has waited may have come back from a transaction, so it goes to its shard.
    let may_start_run = position + 1 < pipeline.len()
        && (entry.wait.is_none() || entry.marking.is_repeat())
        && entry.is_ordered()
        && entry.may_join_run(conditions);
    if needs_transaction || may_start_run {
        let (run, only_reads) = run_from(pipeline, position, conditions);
        let is_single = *run.end() == position;
        if needs_transaction || !is_single {
            let is_split = is_single && matches!(entry.work, Work::Spanning(_));
            let has_marks = only_reads && conditions.tries_marks && (is_split || allows_runs());
            return Decision::Start(if has_marks {
                Start::Marked
            } else {
                Start::Transaction(run)
            });
        }
    }
    Decision::Start(match entry.work {
        Work::Blocking(_) => return Decision::Block,
        Work::Task(_) => Start::Task,
        _ if entry.is_exclusive() => Start::Exclusive,
        _ => Start::Pipelined,
    })
}

/// Finds the run that starts at `first`. It ends with the last command that needs a transaction, or
/// that could not follow the others to their shard. Also returns whether all its commands may be
/// read with marks.
fn run_from(
    pipeline: &Pipeline,
    first: usize,
    conditions: &Conditions<impl Fn(Point) -> bool>,
) -> (Run, bool) {
    let Conditions { routing, is_held, .. } = conditions;
    let (mut last, mut n_plain) = (first, 0);
    let mut common_slot = pipeline.get(first).and_then(PipelineEntry::slot);
    let mut are_reads = pipeline.get(first).is_some_and(|entry| entry.may_be_marked(is_held));
    let mut only_reads = are_reads;
    for (position, entry) in pipeline.behind(first) {
        if matches!(entry.work, Work::Done(_)) {
            continue;
        } else if entry.is_stopped {
            break;
        }
        common_slot = common_slot.filter(|slot| last == first && entry.slot() == Some(*slot));
        are_reads = are_reads && entry.may_be_marked(is_held);
        let may_join = entry.may_join_run(conditions);
        if may_join && common_slot.is_none() && entry.is_ordered()
            || entry.needs_transaction(routing, is_held)
        {
            (last, n_plain, only_reads) = (position, 0, are_reads);
        } else if may_join && n_plain < MAX_PLAIN_COMMANDS {
            n_plain += 1;
        } else {
            break;
        }
    }
    (first..=last, only_reads)
}

impl PipelineEntry {
    /// The error for a command that must not start, because an earlier one was refused.
    #[inline]
    pub(crate) const fn stop_error(&self) -> Option<&'static str> {
        if self.is_stopped { Some(Halt::Temporary.error()) } else { None }
    }

    /// Whether this is a PUBLISH or SPUBLISH outside any script or transaction.
    pub(crate) const fn is_message(&self) -> bool {
        matches!(self.timing.command, Some(Id::Publish | Id::SPublish))
    }

    /// What decides whether later commands may follow this one, once it is in flight.
    #[inline]
    pub(crate) fn traits(&self) -> Traits {
        Traits { slot: self.slot(), is_plain: self.is_plain(), is_message: self.is_message() }
    }

    /// See [`Traits::is_plain`].
    #[inline]
    fn is_plain(&self) -> bool {
        match &self.work {
            Work::One { scope: Scope::Key, .. } => true,
            Work::One { scope: Scope::Slot, frame, .. } => !mentions_publish(frame),
            Work::Gather(gather) => !gather.is_atomic(),
            _ => false,
        }
    }

    /// Whether the command joins a run rather than wait for commands in other slots.
    #[inline]
    pub(crate) fn is_ordered(&self) -> bool {
        match self.order {
            Order::Strict => true,
            Order::PerKey => !self.is_plain(),
            Order::Bulk => false,
        }
    }

    /// Whether the command keeps its order if it is sent while these requests are in flight.
    #[inline]
    fn may_follow(&self, in_flight: &InFlight) -> bool {
        let (own, earlier) = (self.traits(), in_flight.traits());
        if self.order != Order::Strict && own.is_plain && earlier.is_plain {
            return !self.has_conflict(in_flight);
        }
        // A shard sends a message without waiting for earlier writes to be committed.
        own.slot.is_some() && own.slot == earlier.slot && (earlier.is_message || !own.is_message)
    }

    /// Whether the command spans slots, is a cached script, or should queue for its key: because
    /// this thread's transactions hold that key, or because the command keeps meeting locks.
    #[inline]
    fn needs_transaction(&self, routing: &Routing, is_held: impl Fn(Point) -> bool) -> bool {
        let should_join = match (&self.work, &self.wait) {
            (Work::Spanning(_), _) => return true,
            (_, Some(wait)) if wait.lock_refusals >= MAX_LOCK_REFUSALS => true,
            (Work::One { point, .. }, None) => is_held(*point) || self.is_cached_script(),
            _ => false,
        };
        should_join && self.may_join_transaction(routing)
    }

    #[inline]
    pub(super) fn spec(&self) -> Option<&'static CommandSpec> {
        COMMANDS.get(self.timing.command? as usize)
    }

    /// Whether this is a read that a round with marks is likely to answer.
    #[inline]
    fn may_be_marked(&self, is_held: impl Fn(Point) -> bool) -> bool {
        let Some(spec) = self.spec().filter(|_| self.marking.has_rounds_left()) else {
            return false;
        };
        let may_be_split = |n_keys| marked::may_be_split(spec.id) && n_keys <= MAX_KEYS;
        match &self.work {
            Work::One { point, .. } => marked::is_allowed(spec) && !is_held(*point),
            Work::Gather(gather) => gather.is_atomic() && may_be_split(gather.unsent().len()),
            Work::Spanning(spanning) => {
                spanning.stage == Stage::New
                    && spanning.too_large.is_none()
                    && spanning.request.commands().iter().all(|it| may_be_split(it.len() - 1))
            }
            _ => false,
        }
    }

    /// Whether the command may share a transaction with its neighbors. A router of release 0.5.0,
    /// as their nominee, would publish a message on any shard.
    #[inline]
    fn may_join_run<F>(&self, conditions: &Conditions<F>) -> bool {
        if self.timing.command == Some(Id::Publish) {
            return self.len <= MAX_JOINING_BYTES && conditions.version.allows(Feature::Units);
        }
        self.may_join_transaction(conditions.routing)
    }

    /// Whether a transaction can run this plain command just as its shard would.
    fn may_join_transaction(&self, routing: &Routing) -> bool {
        let Some(spec) = self.spec() else {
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

    /// Whether a plain command must wait for the parts of split commands that are in flight.
    #[inline]
    fn has_conflict(&self, in_flight: &InFlight) -> bool {
        match &self.work {
            Work::One { point, writes, scope: Scope::Key, .. } => {
                in_flight.conflicts(*point, *writes)
            }
            Work::Gather(gather) => {
                let conflicts =
                    |key: &u32| in_flight.conflicts(gather.point(*key), gather.writes());
                gather.unsent().iter().any(conflicts)
            }
            _ => in_flight.has_keys(),
        }
    }

    /// Whether the command must run after all earlier commands and before all later ones.
    pub(crate) fn is_exclusive(&self) -> bool {
        match &self.work {
            _ if self.selects.is_some() => true,
            Work::Spanning(_) => true,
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

    /// See [`Traits::slot`].
    #[inline]
    fn slot(&self) -> Option<Point> {
        if let Work::One { point, .. } = self.work { Some(point.slot().start()) } else { None }
    }

    /// Whether this is a script whose client caches the result. Only a transaction tells the router
    /// which keys it reads.
    #[inline]
    pub(crate) fn is_cached_script(&self) -> bool {
        self.context.is_tracked
            && match &self.work {
                Work::One { scope: Scope::Script(_), .. } => true,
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

#[cfg(test)]
mod tests;
