//! Pure. Leader election among operators, based on a Lease.
//!
//! Clocks need not be synchronized. A Lease expires once a candidate has seen it unchanged for its
//! whole duration, measured by that candidate's own clock. The timestamps in the Lease are only for
//! users, and for other operator releases that rely on them.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::LeaseSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;

/// How long the Lease stays valid without being renewed.
const DURATION_SECONDS: i32 = 15;
/// A leader steps down after failing to renew for this long, well before the Lease expires.
const RENEW_DEADLINE: Duration = Duration::from_secs(10);

/// One candidate's view of the election. Times come from its own monotonic clock.
#[derive(Clone, Debug)]
pub(crate) struct Election {
    identity: String,
    /// The last observed record, and when it was first observed.
    seen: Option<(LeaseSpec, Duration)>,
    /// When this candidate last renewed the Lease.
    renewed: Option<Duration>,
}

impl Election {
    pub(crate) fn new(identity: &str) -> Self {
        Self { identity: identity.to_owned(), seen: None, renewed: None }
    }

    /// Observes the current record. Returns the record to write in order to acquire or renew the
    /// Lease, or `None` while another candidate holds it.
    pub(crate) fn observe(
        &mut self,
        record: &LeaseSpec,
        now: Duration,
        wall: &MicroTime,
    ) -> Option<LeaseSpec> {
        let known = self.seen.take().filter(|(known, _)| known == record);
        let (_, since) = self.seen.insert(known.unwrap_or_else(|| (record.clone(), now)));
        let holder = record.holder_identity.as_deref().filter(|holder| !holder.is_empty());
        let is_own = holder == Some(&*self.identity);
        if !is_own {
            self.renewed = None;
        }
        let duration = record.lease_duration_seconds.unwrap_or(DURATION_SECONDS);
        let duration = Duration::from_secs(u64::try_from(duration).unwrap_or(0));
        if holder.is_some() && !is_own && now.saturating_sub(*since) < duration {
            return None;
        }
        let transitions = record.lease_transitions.unwrap_or(0);
        Some(LeaseSpec {
            holder_identity: Some(self.identity.clone()),
            acquire_time: record.acquire_time.clone().filter(|_| is_own).or(Some(wall.clone())),
            renew_time: Some(wall.clone()),
            lease_duration_seconds: Some(DURATION_SECONDS),
            lease_transitions: Some(transitions.saturating_add(i32::from(!is_own))),
            ..LeaseSpec::default()
        })
    }

    /// Records that the Lease was acquired or renewed by a request sent at `sent`.
    pub(crate) fn record_renewal(&mut self, sent: Duration) {
        self.renewed = Some(sent);
    }

    pub(crate) fn is_leader(&self, now: Duration) -> bool {
        self.renewed.is_some_and(|renewed| now.saturating_sub(renewed) < RENEW_DEADLINE)
    }
}

#[cfg(test)]
mod tests {
    use k8s_openapi::jiff::Timestamp;

    use super::*;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn wall(second: i64) -> MicroTime {
        MicroTime(Timestamp::from_second(second).unwrap())
    }

    /// The record of the candidate `other`, renewed at this time by its own clock.
    fn others(renewed: i64) -> LeaseSpec {
        let mut other = Election::new("other");
        other.observe(&LeaseSpec::default(), s(0), &wall(renewed)).unwrap()
    }

    #[test]
    fn a_free_lease_is_taken_at_once_and_renewed() {
        let mut own = Election::new("own");
        let record = own.observe(&LeaseSpec::default(), s(5), &wall(100)).unwrap();
        assert!(!own.is_leader(s(5)), "the record has not been written yet");
        own.record_renewal(s(5));
        assert!(own.is_leader(s(14)) && !own.is_leader(s(15)));
        let renewed = own.observe(&record, s(14), &wall(109)).unwrap();
        assert_eq!(
            (&renewed.acquire_time, &renewed.renew_time),
            (&Some(wall(100)), &Some(wall(109)))
        );
        assert_eq!(renewed.lease_transitions, Some(1));
        // A holder that restarts under the same identity continues at once. Any candidate can
        // acquire a released Lease, whether its holder is absent or empty.
        for (holder, next, transitions) in
            [(Some("own"), "own", 1), (None, "x", 2), (Some(""), "x", 2)]
        {
            let record =
                LeaseSpec { holder_identity: holder.map(str::to_owned), ..renewed.clone() };
            let taken = Election::new(next).observe(&record, s(0), &wall(110)).unwrap();
            assert_eq!(taken.holder_identity.as_deref(), Some(next));
            assert_eq!(taken.lease_transitions, Some(transitions), "{holder:?}");
        }
    }

    #[test]
    fn only_an_unchanged_lease_expires_regardless_of_its_timestamps() {
        for clock in [0, 1_000, i64::from(u32::MAX)] {
            let mut own = Election::new("own");
            for renewal in 0..10 {
                let record = others(clock + i64::try_from(renewal).unwrap());
                assert_eq!(own.observe(&record, s(14 * renewal), &wall(1_000)), None, "{clock}");
            }
            let last = others(clock + 9);
            assert_eq!(own.observe(&last, s(14 * 9 + 14), &wall(1_000)), None);
            assert!(own.observe(&last, s(14 * 9 + 15), &wall(1_000)).is_some());
        }
    }

    /// However late the second candidate's responses arrive, a partitioned leader steps down before
    /// it is replaced, and does not become the leader again.
    #[test]
    fn a_partitioned_leader_steps_down_before_it_is_replaced() {
        for cut in 0..10 {
            let (mut old, mut new) = (Election::new("old"), Election::new("new"));
            let record = old.observe(&LeaseSpec::default(), s(0), &wall(0)).unwrap();
            old.record_renewal(s(0));
            // The response is delayed, so the new candidate first observes the record late.
            assert_eq!(new.observe(&record, s(cut), &wall(0)), None);
            let mut moments = (cut..).map(s);
            let taken = moments.find_map(|now| Some((now, new.observe(&record, now, &wall(0))?)));
            let (now, record) = taken.unwrap();
            assert!(!old.is_leader(now - s(5)), "{cut}");
            old.record_renewal(now);
            assert!(old.observe(&record, now, &wall(0)).is_none() && !old.is_leader(now), "{cut}");
        }
    }
}
