//! Pure. Filters brief jumps out of the wall clock, to give the time by which records expire.
//!
//! A wall clock may jump and then jump back, for example when a virtual machine is migrated. A
//! jump, or step, is accepted only after it has lasted for a while; until then, time advances as
//! before. A step that reverts the last accepted one is accepted immediately, so that records
//! written after the clock has been corrected expire on time.

/// Smaller changes relative to the monotonic clock are not steps, and take effect immediately.
pub(super) const STEP_MS: u64 = 100;
/// How long a step must last before it is accepted.
const STEP_ACCEPT_DELAY_MS: u64 = 2_000;

/// Tracks the offset of the wall clock from the monotonic clock, in milliseconds. Offsets use
/// wrapping arithmetic, so negative ones need no special case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WallTime {
    offset_ms: u64,
    /// The offset before the last accepted step.
    previous_offset_ms: Option<u64>,
    /// The wrapping sum of all accepted steps.
    stepped_ms: u64,
    /// An offset that has not been accepted yet, and the monotonic time when it was first seen.
    pending_step: Option<(u64, u64)>,
}

impl WallTime {
    pub(super) const fn new(unix_ms: u64, monotonic_ms: u64) -> Self {
        Self {
            offset_ms: unix_ms.wrapping_sub(monotonic_ms),
            previous_offset_ms: None,
            stepped_ms: 0,
            pending_step: None,
        }
    }

    /// Returns the filtered Unix time, given readings of the wall clock and the monotonic clock.
    pub(super) fn now_ms(&mut self, unix_ms: u64, monotonic_ms: u64) -> u64 {
        let offset_ms = unix_ms.wrapping_sub(monotonic_ms);
        if is_same(offset_ms, self.offset_ms) {
            *self = Self { offset_ms, pending_step: None, ..*self };
            return unix_ms;
        }
        let reverts =
            self.previous_offset_ms.is_some_and(|before_ms| is_same(offset_ms, before_ms));
        let step = self.pending_step.filter(|(seen_ms, _)| is_same(offset_ms, *seen_ms));
        let step = step.unwrap_or((offset_ms, monotonic_ms));
        if reverts || monotonic_ms.saturating_sub(step.1) >= STEP_ACCEPT_DELAY_MS {
            let previous_offset_ms = (!reverts).then_some(self.offset_ms);
            let step_ms = offset_ms.wrapping_sub(self.offset_ms);
            let stepped_ms = self.stepped_ms.wrapping_add(step_ms);
            *self = Self { offset_ms, previous_offset_ms, stepped_ms, pending_step: None };
            return unix_ms;
        }
        self.pending_step = Some(step);
        monotonic_ms.wrapping_add(self.offset_ms)
    }

    pub(super) const fn stepped_ms(&self) -> u64 {
        self.stepped_ms
    }

    pub(super) const fn has_pending_step(&self) -> bool {
        self.pending_step.is_some()
    }
}

fn is_same(one_ms: u64, other_ms: u64) -> bool {
    one_ms.wrapping_sub(other_ms).min(other_ms.wrapping_sub(one_ms)) < STEP_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// Reads the time every 100 ms through phases of (duration, wall clock error). Returns the
    /// error of the filtered time at the end of each phase, and whether a step is pending.
    fn run(initial_error_ms: i64, phases: &[(u64, i64)]) -> Vec<(i64, bool)> {
        let unix_ms = |monotonic_ms: u64, ahead_ms| 10 * HOUR_MS + monotonic_ms as i64 + ahead_ms;
        let (mut time, mut monotonic_ms) =
            (WallTime::new(unix_ms(0, initial_error_ms) as u64, 0), 0);
        let ends = phases.iter().map(|(for_ms, ahead_ms)| {
            let mut off_ms = 0;
            for _ in (0..*for_ms).step_by(100) {
                let now_ms = time.now_ms(unix_ms(monotonic_ms, *ahead_ms) as u64, monotonic_ms);
                off_ms = now_ms as i64 - unix_ms(monotonic_ms, 0);
                monotonic_ms += 100;
            }
            (off_ms, time.has_pending_step())
        });
        ends.collect()
    }

    #[test]
    fn a_step_is_accepted_after_a_delay_and_its_reversal_immediately() {
        for step_ms in [HOUR_MS, -HOUR_MS] {
            let jump = [(STEP_ACCEPT_DELAY_MS, step_ms), (100, 0)];
            assert_eq!(run(0, &jump.repeat(9)), [(0, true), (0, false)].repeat(9));
            let step =
                [(STEP_ACCEPT_DELAY_MS + 100, step_ms), (100, 0), (STEP_ACCEPT_DELAY_MS, step_ms)];
            assert_eq!(run(0, &step), [(step_ms, false), (0, false), (0, true)]);
        }
    }

    #[test]
    fn a_clock_that_is_wrong_from_the_start_or_slewed_is_followed() {
        let set_right = [(60_000, HOUR_MS), (STEP_ACCEPT_DELAY_MS + 100, 0)];
        assert_eq!(run(HOUR_MS, &set_right), [(HOUR_MS, false), (0, false)]);
        let slewed: Vec<_> = (0..2_000).step_by(99).map(|ahead_ms| (100, ahead_ms)).collect();
        let followed: Vec<_> = slewed.iter().map(|(_, ahead_ms)| (*ahead_ms, false)).collect();
        assert_eq!(run(0, &slewed), followed);
    }

    #[test]
    fn a_negative_offset_is_handled_like_any_other() {
        let mut time = WallTime::new(5, 1_000);
        assert_eq!(time.now_ms(1_005, 2_000), 1_005);
        assert_eq!(time.now_ms(HOUR_MS as u64, 2_100), 1_105);
    }
}
