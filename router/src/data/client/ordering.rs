//! Pure. Which commands of a pipeline run in a transaction, and which must wait for earlier ones.

use resp::commands::{COMMANDS, Id, Kind};
use ring::{Point, RingRange};

use super::entry::{PipelineEntry, Scope, Work};
use super::in_flight::InFlight;
use super::routing::Routing;
use crate::commands::spanning::Stage;

/// After this many refusals for a lock, a command queues for it as a transaction.
const MAX_LOCK_REFUSALS: u32 = 3;
/// A longer command for one shard never joins a transaction.
const MAX_JOINING_BYTES: usize = 128 << 10;

impl PipelineEntry {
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
            && routing.key_hash(self.database).is_colocated()
            && !self.is_cached_script();
        let needs_shard = may_list
            || spec.id == Id::Object
            || spec.kind == Kind::PubSub
            || spec.name.starts_with("ringkv.");
        match &self.work {
            Work::One { frame, .. } => !needs_shard && frame.len() <= MAX_JOINING_BYTES,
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
            Work::One { scope: Scope::Trial(_), .. } | Work::Spanning(_) => true,
            Work::Done(_) | Work::One { .. } => false,
            Work::Gather(gather) => gather.is_exclusive(),
            Work::Walk(_) | Work::Task(_) | Work::Lookup { .. } | Work::Blocking(_) => true,
        }
    }

    /// The slot of a request for one shard. The shard keeps the order of the requests for a slot,
    /// also when it refuses one.
    pub(crate) fn slot(&self) -> Option<RingRange> {
        if let Work::One { point, .. } = self.work { Some(point.slot()) } else { None }
    }

    /// Whether this is a read-only script whose client caches the result. Only a transaction tells
    /// the router which keys it reads.
    #[inline]
    pub(crate) fn is_cached_script(&self) -> bool {
        self.is_tracked
            && match &self.work {
                Work::One { scope: Scope::Script(_) | Scope::Trial(_), writes, .. } => !writes,
                Work::Spanning(spanning) => spanning.script.is_some() && !spanning.writes,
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
