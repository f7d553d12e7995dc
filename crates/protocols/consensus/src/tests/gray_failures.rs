//! Tests of the decisions about slow disks and about leaders that routers cannot reach.

use std::time::Duration;

use crate::TransferReason::{Preferred, SlowDisk, Unhealthy, Unreachable};
use crate::cooldown::{MIN_COOLDOWN, REPETITION_WINDOW, RETURN_FACTOR};
use crate::fsync_latency::{MAX_SAMPLE_AGE, MIN_SLOW_TIME, PROBATION};
use crate::leadership::MIN_CUT_OFF_TIME;
use crate::timing::MIN_STABLE_TIME;
use crate::{
    Cooldown, Degradation, Fitness, Follower, FsyncLatency, HealthIssue, HealthMetrics, ReplicaId,
    TICK, TransferPolicy, TransferReason, transfer_target,
};

const WELL: Degradation = Degradation { slow_fsync: None, lacks_routers: false };
const SLOW: Degradation = Degradation { slow_fsync: Some(ms(700)), ..WELL };
const CUT_OFF: Degradation = Degradation { lacks_routers: true, ..WELL };
const FAST: HealthMetrics = disk(2);
const UNPOLLED: HealthMetrics = HealthMetrics { is_polled: Some(false), ..FAST };
const SUSPECT: HealthMetrics = HealthMetrics { has_slow_disk: true, ..FAST };

const fn ms(milliseconds: u64) -> Duration {
    Duration::from_millis(milliseconds)
}

const fn disk(fsync_ms: u64) -> HealthMetrics {
    HealthMetrics { fsync_latency: Some(ms(fsync_ms)), has_slow_disk: false, is_polled: Some(true) }
}

/// A leader and two stable followers. Each replica's ID is its rank.
struct Case {
    policy: TransferPolicy,
    own: Fitness,
    others: Vec<(Follower, Fitness)>,
    now: Duration,
}

impl Case {
    fn new(leader: usize, followers: [HealthMetrics; 2]) -> Self {
        let fitness = |rank, metrics| Fitness { health_issue: None, rank: Some(rank), metrics };
        let others = (0..3).filter(|rank| *rank != leader).zip(followers).map(|(rank, metrics)| {
            let in_sync_for = Some(MIN_STABLE_TIME);
            let follower = Follower { id: rank as u64, is_voter: true, lag: TICK, in_sync_for };
            (follower, fitness(rank, metrics))
        });
        let policy = TransferPolicy::default();
        Self { policy, own: fitness(leader, FAST), others: others.collect(), now: Duration::ZERO }
    }

    /// Ticks for `duration`, and returns the first transfer.
    fn run(
        &mut self,
        degradation: Degradation,
        duration: Duration,
    ) -> Option<(TransferReason, ReplicaId)> {
        let end = self.now + duration;
        while self.now < end {
            if let Some(reason) = self.policy.reason(self.own, degradation, &self.others, self.now)
            {
                return Some((reason, transfer_target(reason, &self.others).unwrap()));
            }
            self.now += TICK;
        }
        None
    }
}

/// Records fsyncs of these durations, each after a pause. Also returns when the last one ended.
fn measure(fsyncs_ms: &[u64], n_bytes: usize, pause: Duration) -> (FsyncLatency, Duration) {
    let mut latency = FsyncLatency::default();
    let mut now = Duration::ZERO;
    for fsync in fsyncs_ms {
        now += pause + ms(*fsync);
        latency.record(ms(*fsync), n_bytes, now);
    }
    (latency, now)
}

#[test]
fn only_a_lasting_delay_makes_a_disk_slow() {
    for (case, fsyncs_ms, n_bytes, pause, expected) in [
        ("busy", &[700; 6][..], 100, ms(0), Some(700)),
        ("idle", &[900, 700, 800], 100, ms(5_000), Some(700)),
        ("brief", &[700; 5], 100, ms(0), None),
        ("interrupted", &[700, 700, 700, 2, 700, 700, 700], 100, ms(0), None),
        ("paused once", &[30_000, 300, 300], 100, ms(0), None),
        ("two outliers", &[2, 700, 700], 100, MIN_SLOW_TIME, None),
        ("throttled", &[200; 100], 100, ms(0), None),
        ("large entries", &[900; 100], 16 << 20, ms(0), None),
        ("large entries on a slow disk", &[4_000; 3], 16 << 20, ms(0), Some(1_000)),
        ("far apart", &[700; 6], 100, MAX_SAMPLE_AGE, None),
    ] {
        let (latency, now) = measure(fsyncs_ms, n_bytes, pause);
        assert_eq!(latency.sustained(now), expected.map(ms), "{case}");
        assert_eq!(latency.is_suspect(now), expected.is_some(), "{case}");
    }
}

#[test]
fn measurements_expire_and_a_recovered_disk_stays_suspect() {
    let (mut latency, now) = measure(&[700; 6], 100, ms(0));
    let stale = now + MAX_SAMPLE_AGE + TICK;
    assert_eq!((latency.sustained(stale), latency.recent(stale)), (None, None));
    for expected in [700, 700, 2] {
        latency.record(ms(2), 100, now);
        assert_eq!((latency.sustained(now), latency.recent(now)), (None, Some(ms(expected))));
    }
    assert!(latency.is_suspect(now + PROBATION - TICK) && !latency.is_suspect(now + PROBATION));
}

#[test]
fn leadership_leaves_a_slow_disk_only_for_a_much_faster_one() {
    let unmeasured = HealthMetrics { fsync_latency: None, ..FAST };
    for unfit in [disk(700), disk(140), SUSPECT, UNPOLLED, unmeasured, HealthMetrics::default()] {
        assert_eq!(Case::new(0, [unfit, unfit]).run(SLOW, TICK), None, "{unfit:?}");
        assert_eq!(Case::new(0, [unfit, disk(139)]).run(SLOW, TICK), Some((SlowDisk, 2)));
    }
    let mut case = Case::new(0, [FAST, FAST]);
    case.others[0].0.in_sync_for = None;
    case.others[1].1.health_issue = Some(HealthIssue::DiskFull);
    assert_eq!(case.run(SLOW, TICK), None);

    // Routers of earlier releases do not identify their polls.
    let mut case = Case::new(0, [HealthMetrics::default(), UNPOLLED]);
    case.own.metrics = UNPOLLED;
    assert_eq!(case.run(SLOW, TICK), Some((SlowDisk, 2)));
}

#[test]
fn leadership_does_not_return_to_a_slow_or_unreachable_replica() {
    assert_eq!(Case::new(1, [disk(20), FAST]).run(WELL, TICK), Some((Preferred, 0)));
    for unfit in [disk(700), SUSPECT, UNPOLLED] {
        assert_eq!(Case::new(1, [unfit, unfit]).run(WELL, TICK), None);
        let mut case = Case::new(1, [unfit, FAST]);
        assert_eq!(case.run(WELL, TICK), None);
        case.own.health_issue = Some(HealthIssue::Stopping);
        assert_eq!(case.run(WELL, TICK), Some((Unhealthy(HealthIssue::Stopping), 2)));
    }
}

#[test]
fn a_leader_without_routers_yields_only_to_a_replica_that_they_keep_reaching() {
    assert_eq!(Case::new(0, [UNPOLLED, HealthMetrics::default()]).run(CUT_OFF, MIN_COOLDOWN), None);
    // A slow leader is better than an unreachable one.
    let mut case = Case::new(0, [UNPOLLED, disk(700)]);
    for degradation in [CUT_OFF, WELL, CUT_OFF] {
        assert_eq!(case.run(degradation, MIN_CUT_OFF_TIME), None);
    }
    assert_eq!(case.run(CUT_OFF, TICK), Some((Unreachable, 2)));
}

#[test]
fn the_cooldown_delays_gray_transfers_and_returns_but_no_others() {
    for (degradation, health_issue, expected, wait) in [
        (SLOW, None, SlowDisk, MIN_COOLDOWN),
        (CUT_OFF, None, Unreachable, MIN_COOLDOWN),
        (WELL, None, Preferred, MIN_COOLDOWN * RETURN_FACTOR),
        (SLOW, Some(HealthIssue::DiskFull), Unhealthy(HealthIssue::DiskFull), Duration::ZERO),
    ] {
        let mut case = Case::new(1, [FAST, FAST]);
        case.own.health_issue = health_issue;
        case.policy.cooldown.start(1, case.now);
        assert_eq!(case.run(degradation, wait), None);
        assert_eq!(case.run(degradation, TICK), Some((expected, 0)));
    }
}

#[test]
fn the_cooldown_passes_from_leader_to_leader_and_doubles() {
    let mut leader = Cooldown::default();
    let mut now = Duration::ZERO;
    for (term, n_cooldowns) in (1..).zip([1, 2, 4, 8, 16, 32, 32]) {
        leader.start(term, now);
        let report = leader.latest(now + TICK).unwrap();
        // The next leader has just started, and has a clock of its own.
        leader = Cooldown::default();
        leader.learn(report, Duration::ZERO);
        now = MIN_COOLDOWN * n_cooldowns - TICK;
        assert!(!leader.allows_transfer(now - TICK));
        leader.learn(report, now);
        assert!(leader.allows_transfer(now), "a delayed report must not prolong the wait");
    }
    now += REPETITION_WINDOW;
    leader.start(99, now);
    assert!(leader.allows_transfer(now + MIN_COOLDOWN));
}
