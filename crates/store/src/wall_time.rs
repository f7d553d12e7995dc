//! Pure. The time by which records expire: that of the wall clock, without its short jumps.
//!
//! A wall clock may jump and jump back, as when a virtual machine is moved. A step counts once it
//! has lasted; until then time goes on as before. A return to the time before the last step that
//! counted is believed at once: so what is written after a clock is right again expires in time.

/// What the wall clock moves by less than this, beside running time, is no step: it counts at once.
pub(super) const STEP_MS: u64 = 100;
/// How long a step has to last until it counts.
const STEPOUT_MS: u64 = 2_000;

/// See the module. What the wall clock is ahead of running time is its offset, in milliseconds;
/// offsets wrap around, so that one below zero is none of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WallTime {
    offset_ms: u64,
    /// The offset before the last step that counted.
    before_ms: Option<u64>,
    /// All steps that counted, added up.
    stepped_ms: u64,
    /// An offset that does not count yet, and since when it is seen, in running time.
    step: Option<(u64, u64)>,
}

impl WallTime {
    /// Believes the wall clock as it is.
    pub(super) const fn new(unix_ms: u64, running_ms: u64) -> Self {
        Self {
            offset_ms: unix_ms.wrapping_sub(running_ms),
            before_ms: None,
            stepped_ms: 0,
            step: None,
        }
    }

    /// The Unix time, given what the wall clock says, and for how long the process has run.
    pub(super) fn now_ms(&mut self, unix_ms: u64, running_ms: u64) -> u64 {
        let offset_ms = unix_ms.wrapping_sub(running_ms);
        if is_same(offset_ms, self.offset_ms) {
            *self = Self { offset_ms, step: None, ..*self };
            return unix_ms;
        }
        let returns = self.before_ms.is_some_and(|before_ms| is_same(offset_ms, before_ms));
        let step = self.step.filter(|(seen_ms, _)| is_same(offset_ms, *seen_ms));
        let step = step.unwrap_or((offset_ms, running_ms));
        if returns || running_ms.saturating_sub(step.1) >= STEPOUT_MS {
            let before_ms = (!returns).then_some(self.offset_ms);
            let step_ms = offset_ms.wrapping_sub(self.offset_ms);
            let stepped_ms = self.stepped_ms.wrapping_add(step_ms);
            *self = Self { offset_ms, before_ms, stepped_ms, step: None };
            return unix_ms;
        }
        self.step = Some(step);
        running_ms.wrapping_add(self.offset_ms)
    }

    /// How far all steps that counted have moved the time, wrapping around below zero.
    pub(super) const fn stepped_ms(&self) -> u64 {
        self.stepped_ms
    }

    /// Whether the wall clock shows a time that does not count yet.
    pub(super) const fn is_in_doubt(&self) -> bool {
        self.step.is_some()
    }
}

/// Whether there is no step between two offsets.
fn is_same(one_ms: u64, other_ms: u64) -> bool {
    one_ms.wrapping_sub(other_ms).min(other_ms.wrapping_sub(one_ms)) < STEP_MS
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// Asks every 100 ms, the wall clock being ahead by so much for so long. At the end of each
    /// such time: how far off the answer is, and whether there is doubt.
    fn run(begins_ahead_ms: i64, phases: &[(u64, i64)]) -> Vec<(i64, bool)> {
        let unix_ms = |running_ms: u64, ahead_ms| 10 * HOUR_MS + running_ms as i64 + ahead_ms;
        let (mut time, mut running_ms) = (WallTime::new(unix_ms(0, begins_ahead_ms) as u64, 0), 0);
        let ends = phases.iter().map(|(for_ms, ahead_ms)| {
            let mut off_ms = 0;
            for _ in (0..*for_ms).step_by(100) {
                let now_ms = time.now_ms(unix_ms(running_ms, *ahead_ms) as u64, running_ms);
                off_ms = now_ms as i64 - unix_ms(running_ms, 0);
                running_ms += 100;
            }
            (off_ms, time.is_in_doubt())
        });
        ends.collect()
    }

    #[test]
    fn a_step_counts_once_it_has_lasted_and_the_way_back_at_once() {
        for step_ms in [HOUR_MS, -HOUR_MS] {
            let jump = [(STEPOUT_MS, step_ms), (100, 0)];
            assert_eq!(run(0, &jump.repeat(9)), [(0, true), (0, false)].repeat(9));
            let step = [(STEPOUT_MS + 100, step_ms), (100, 0), (STEPOUT_MS, step_ms)];
            assert_eq!(run(0, &step), [(step_ms, false), (0, false), (0, true)]);
        }
    }

    #[test]
    fn a_clock_that_is_wrong_from_the_start_or_slewed_is_followed() {
        let set_right = [(60_000, HOUR_MS), (STEPOUT_MS + 100, 0)];
        assert_eq!(run(HOUR_MS, &set_right), [(HOUR_MS, false), (0, false)]);
        let slewed: Vec<_> = (0..2_000).step_by(99).map(|ahead_ms| (100, ahead_ms)).collect();
        let followed: Vec<_> = slewed.iter().map(|(_, ahead_ms)| (*ahead_ms, false)).collect();
        assert_eq!(run(0, &slewed), followed);
    }

    #[test]
    fn a_clock_before_the_epoch_of_the_process_is_a_time_as_any() {
        let mut time = WallTime::new(5, 1_000);
        assert_eq!(time.now_ms(1_005, 2_000), 1_005);
        assert_eq!(time.now_ms(HOUR_MS as u64, 2_100), 1_105);
    }
}
