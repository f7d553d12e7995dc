//! Pure. Decides when it would help to delete a replica and rebuild it from a snapshot. Whether
//! that is safe is up to [`consensus::confirms_discard`].

use std::time::Duration;

use shell::backoff::Backoff;

use crate::replication::Condition;

/// With less free space, a replica may be blocked on an append, a flush or a compaction.
pub(super) const LOW_FREE_BYTES: u64 = 256 << 20;
/// What a new replica needs besides its snapshot and its reserve, mainly for its log.
const SPARE_BYTES: u64 = 32 << 20;
/// How long a replica may try to free space by itself.
const NO_SPACE_GRACE: Duration = Duration::from_secs(10);
/// How long an exit for damage counts. The next process may take a whole scrub to find it again.
const DAMAGE_MEMORY: Duration = Duration::from_secs(60);
/// The delay between attempts. It grows until a replica on a failing disk stays unhealthy for long
/// enough to be replaced on another host.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_secs(1_800));

/// Why a replica cannot recover by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error("its files are damaged")]
    Damaged,
    #[error("its volume has no space for it to catch up")]
    NoSpace,
}

/// The recent history of one replica. Times are from a monotonic clock.
#[derive(Debug, Default)]
pub(super) struct RebuildPolicy {
    damaged_at: Option<Duration>,
    lacks_space_since: Option<Duration>,
    n_attempts: u32,
    next_attempt_at: Duration,
}

impl RebuildPolicy {
    /// Records that the replica has reported damage, or has exited because of it.
    pub(super) const fn record_damage(&mut self, now: Duration) {
        self.damaged_at = Some(now);
    }

    /// Records the replica's condition, and returns the reason to rebuild it now, if there is one.
    pub(super) fn observe(
        &mut self,
        condition: Condition,
        free_bytes: u64,
        now: Duration,
    ) -> Option<Fault> {
        if condition == Condition::Damaged {
            self.record_damage(now);
        }
        let lacks_space = condition == Condition::LacksSpace
            || condition == Condition::Silent && free_bytes < LOW_FREE_BYTES;
        self.lacks_space_since = lacks_space.then(|| self.lacks_space_since.unwrap_or(now));
        if now < self.next_attempt_at {
            None
        } else if self.damaged_at.is_some_and(|at| now < at + DAMAGE_MEMORY) {
            Some(Fault::Damaged)
        } else {
            (now >= self.lacks_space_since? + NO_SPACE_GRACE).then_some(Fault::NoSpace)
        }
    }

    /// Records that the replica was stopped to be rebuilt, and whether it was then deleted.
    pub(super) fn record_attempt(&mut self, is_deleted: bool, now: Duration) {
        if now > self.next_attempt_at + BACKOFF.max() {
            self.n_attempts = 0;
        }
        self.next_attempt_at = now + BACKOFF.delay(self.n_attempts);
        self.n_attempts = self.n_attempts.saturating_add(1);
        self.lacks_space_since = None;
        self.damaged_at.take_if(|_| is_deleted);
    }
}

/// The disk space that a new replica needs for a snapshot of this size.
pub(super) const fn needed_bytes(snapshot_bytes: u64, reserve_bytes: u64) -> u64 {
    snapshot_bytes.saturating_add(reserve_bytes).saturating_add(SPARE_BYTES)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn only_a_lasting_lack_of_space_is_a_fault() {
        for (condition, free_bytes, fault) in [
            (Condition::LacksSpace, u64::MAX, Some(Fault::NoSpace)),
            (Condition::Silent, 0, Some(Fault::NoSpace)),
            (Condition::Silent, LOW_FREE_BYTES, None),
            (Condition::Working, 0, None),
        ] {
            let mut policy = RebuildPolicy::default();
            assert_eq!(policy.observe(condition, free_bytes, Duration::ZERO), None);
            assert_eq!(policy.observe(condition, free_bytes, NO_SPACE_GRACE), fault);
            assert_eq!(policy.observe(Condition::Working, free_bytes, NO_SPACE_GRACE), None);
            assert_eq!(policy.observe(condition, free_bytes, NO_SPACE_GRACE + SECOND), None);
        }
    }

    #[test]
    fn damage_outlasts_a_restart_but_not_a_rebuild() {
        for (is_deleted, now, fault) in [
            (false, BACKOFF.min(), Some(Fault::Damaged)),
            (false, DAMAGE_MEMORY, None),
            (true, BACKOFF.min(), None),
        ] {
            let mut policy = RebuildPolicy::default();
            policy.record_damage(Duration::ZERO);
            policy.record_attempt(is_deleted, Duration::ZERO);
            assert_eq!(policy.observe(Condition::Working, 0, now), fault);
        }
    }

    #[test]
    fn rebuilds_get_rarer_while_the_fault_returns() {
        let mut policy = RebuildPolicy::default();
        let mut rebuilt_at = Vec::new();
        for second in (0..60).chain(9_000..9_010) {
            if policy.observe(Condition::Damaged, 0, second * SECOND).is_some() {
                policy.record_attempt(true, second * SECOND);
                rebuilt_at.push(second);
            }
        }
        assert_eq!(rebuilt_at, [0, 5, 15, 35, 9_000, 9_005]);
    }
}
