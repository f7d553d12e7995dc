//! Pure. Decides how many requests a client sends, and when.

use std::time::Duration;

use crate::plan::Plan;
use crate::progress::Phase;

/// The minimum pipeline depth during preload.
const PRELOAD_BATCH: u64 = 128;
/// How long an open loop may keep sending and receiving after its last scheduled request.
const MAX_OVERRUN: Duration = Duration::from_secs(30);

/// The work of one client in one phase of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PhasePlan {
    /// The number of requests to send, time permitting.
    pub(crate) requests: u64,
    /// The deadline, measured from the start of the phase. A closed loop stops sending then, and an
    /// open loop also stops waiting for replies.
    pub(crate) end: Duration,
    /// The send times of an open loop. A closed loop has none: it sends when nothing is in flight.
    pub(crate) schedule: Option<Schedule>,
    /// The maximum number of requests in flight.
    pipeline: u64,
}

impl PhasePlan {
    /// `preloads` is the number of keys that the client writes during preload.
    pub(crate) fn new(plan: &Plan, phase: Phase, client: u32, preloads: u64) -> Self {
        let pipeline = u64::from(plan.pipeline);
        let closed = Self { requests: u64::MAX, end: Duration::MAX, schedule: None, pipeline };
        if phase == Phase::Preloading {
            return Self { requests: preloads, pipeline: pipeline.max(PRELOAD_BATCH), ..closed };
        }
        let time = if phase == Phase::WarmingUp { Some(plan.warmup_seconds) } else { plan.seconds };
        let (number, clients) = (u64::from(client), u64::from(plan.clients));
        let client_requests = plan.requests / clients + u64::from(number < plan.requests % clients);
        let Some(rate) = plan.rate else {
            return match time {
                Some(end) => Self { end, ..closed },
                None => Self { requests: client_requests, ..closed },
            };
        };
        let schedule = Schedule::new(rate, client, plan.clients);
        let within =
            |time: Duration| schedule.n_scheduled_by(time.saturating_sub(Duration::from_nanos(1)));
        let requests = time.map_or(client_requests, within);
        let end = schedule.scheduled_at(requests.saturating_sub(1)).saturating_add(MAX_OVERRUN);
        Self { requests, end, schedule: Some(schedule), pipeline }
    }

    /// Returns the total number of requests that should have been sent by `now`.
    #[inline]
    pub(crate) fn n_due(&self, now: Duration, sent: u64, in_flight: u64) -> u64 {
        let room = self.pipeline.saturating_sub(in_flight);
        let due = match self.schedule {
            Some(schedule) => schedule.n_scheduled_by(now).min(sent + room),
            None if in_flight == 0 && now < self.end => sent.saturating_add(room),
            None => sent,
        };
        due.min(self.requests).max(sent)
    }

    /// Whether another request can be sent without waiting for a reply.
    #[inline]
    pub(crate) const fn may_send(&self, sent: u64, in_flight: u64) -> bool {
        sent < self.requests && in_flight < self.pipeline
    }

    /// Whether nothing is left to send or to wait for.
    #[inline]
    pub(crate) fn is_over(&self, now: Duration, sent: u64, in_flight: u64) -> bool {
        let is_done = sent >= self.requests && in_flight == 0;
        is_done
            || match self.schedule {
                Some(_) => now > self.end,
                None => now >= self.end && in_flight == 0,
            }
    }
}

/// The scheduled send times of one client. Clients are staggered to give a constant overall rate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Schedule {
    rate: u64,
    client: u64,
    clients: u64,
}

const NANOS_PER_SECOND: u128 = 1_000_000_000;

impl Schedule {
    /// One client's share of `rate` requests per second. `rate` and `clients` must not be 0.
    pub(crate) const fn new(rate: u64, client: u32, clients: u32) -> Self {
        Self { rate, client: client as u64, clients: clients as u64 }
    }

    /// The scheduled time of request `number` (counting from 0), from the start of the phase.
    #[inline]
    pub(crate) fn scheduled_at(self, number: u64) -> Duration {
        let slot = u128::from(self.client) + u128::from(number) * u128::from(self.clients);
        let nanos = slot * NANOS_PER_SECOND / u128::from(self.rate.max(1));
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// The number of this client's requests that are scheduled at or before `elapsed`.
    pub(crate) fn n_scheduled_by(self, elapsed: Duration) -> u64 {
        let nanos = elapsed.as_nanos();
        // Count the requests of all clients whose slot satisfies `slot * SECOND / rate <= nanos`.
        let all = ((nanos + 1) * u128::from(self.rate) - 1) / NANOS_PER_SECOND + 1;
        let all = u64::try_from(all).unwrap_or(u64::MAX);
        if all <= self.client { 0 } else { (all - self.client).div_ceil(self.clients.max(1)) }
    }

    /// The time between two consecutive requests of this client.
    pub(crate) fn period(self) -> Duration {
        self.scheduled_at(1).saturating_sub(self.scheduled_at(0))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::Schedule;
    use crate::plan::MAX_RATE;

    #[test]
    fn the_send_times_of_clients_are_staggered() {
        let times =
            |client| [0, 1].map(|n| Schedule::new(1_000, client, 4).scheduled_at(n).as_millis());
        assert_eq!([0, 1, 2, 3].map(times), [[0, 4], [1, 5], [2, 6], [3, 7]]);
        assert_eq!(Schedule::new(1_000, 3, 4).period(), Duration::from_millis(4));
    }

    #[test]
    fn due_requests_match_the_rate() {
        let second = Duration::from_secs(1) - Duration::from_nanos(1);
        let due = |client| Schedule::new(10_001, client, 3).n_scheduled_by(second);
        assert_eq!((0..3).map(due).sum::<u64>(), 10_001);
        assert_eq!(Schedule::new(10, 0, 1).n_scheduled_by(Duration::ZERO), 1);
        assert_eq!(Schedule::new(10, 1, 2).n_scheduled_by(Duration::ZERO), 0);
    }

    proptest! {
        #[test]
        fn a_request_becomes_due_at_its_scheduled_time(
            rate in 1..=MAX_RATE, clients in 1_u32..1_000, client in 0_u32..1_000,
            number in 0_u64..1_000_000,
        ) {
            let schedule = Schedule::new(rate, client % clients, clients);
            let time = schedule.scheduled_at(number);
            prop_assert!(schedule.n_scheduled_by(time) > number);
            if let Some(before) = time.checked_sub(Duration::from_nanos(1)) {
                prop_assert!(schedule.n_scheduled_by(before) <= number);
            }
        }
    }
}
