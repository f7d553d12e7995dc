//! Pure. The faults that the transaction and pipeline workloads add to a plan.

use transactions::ABANDONED_AFTER;

use super::{CONTENTION_MS, DEAD_ROUTER_MS, Event, Host, Loss, Plan, Rng};

/// How far a drifting wall clock gets ahead in the transaction workload.
const MAX_DRIFT_MS: u32 = 60;
/// Number of brief faults that interrupt transactions without stopping the clients for long.
const BRIEF_FAULTS: u32 = 16;
/// Number of times that a router returns while its units are being recovered.
const RECOVERY_RACES: usize = 3;

impl Plan {
    /// Replaces the steps of clocks with drift. A key that moves to a slower clock would see that
    /// as a step, so either no key moves, or only the monotonic clocks drift.
    pub(super) fn let_clocks_drift(&mut self, rng: &mut Rng) {
        self.has_close_clocks = true;
        if self.is_replicated {
            self.max_clock_offset_ms = 0;
            return;
        }
        self.events.retain(|(_, event)| !matches!(event, Event::Scale(_) | Event::StepClock(..)));
        for shard in 1..self.shards {
            let drift_ms = rng.between(MAX_DRIFT_MS / 2, MAX_DRIFT_MS);
            let interval_ms = self.faults_end_ms / u64::from(drift_ms);
            let step = |ms: u32| (interval_ms * u64::from(ms), Event::StepClock(shard, ms.into()));
            self.events.extend((1..drift_ms).map(step));
        }
        self.events.sort_by_key(|(at, _)| *at);
    }

    pub(super) fn add_transaction_faults(&mut self, rng: &mut Rng) {
        if self.is_calm {
            self.events.clear();
            self.faults_end_ms = 0;
            self.append_router_outage(rng);
            return;
        }
        for number in 0..BRIEF_FAULTS + rng.between(1, 3) {
            let router = Host::Router(rng.below(self.routers));
            let shard = rng.below(self.shards);
            let (start, end, max_ms) = match rng.below(4) {
                0 if number < BRIEF_FAULTS => {
                    (Event::Kill(Host::Shard(shard)), Event::Restart(Host::Shard(shard)), 30)
                }
                _ if number < BRIEF_FAULTS => {
                    (Event::Delay(router, Host::Shard(shard)), Event::Unclog(router), 200)
                }
                0 => (Event::Kill(router), Event::Restart(router), 1_000),
                1 => (Event::Delay(router, Host::Shard(shard)), Event::Unclog(router), 7_000),
                2 => (Event::FullDisk(shard, true), Event::FullDisk(shard, false), 1_500),
                _ => (Event::PowerLoss(shard), Event::Restart(Host::Shard(shard)), 300),
            };
            let at = self.some_fault_time(rng);
            self.events.extend([(at, start), (at + u64::from(rng.between(20, max_ms)), end)]);
        }
        if rng.chance(30) {
            // Another router finishes this one's commit, and forgets the decision.
            let router = Host::Router(rng.below(self.routers));
            self.events.retain(|(at, _)| *at < self.faults_end_ms);
            self.events
                .extend([Event::Heal, Event::Clog(router)].map(|it| (self.faults_end_ms, it)));
            self.faults_end_ms += DEAD_ROUTER_MS;
            self.events.push((self.faults_end_ms, Event::Unclog(router)));
        } else if self.has_hot_log {
            self.append_router_outage(rng);
        }
        if self.freezes_routers {
            let router = rng.below(self.routers);
            let at = self.some_time(rng);
            let thaw_at = at + u64::from(rng.between(20, 1_500));
            self.events.extend([(at, Event::Freeze(router)), (thaw_at, Event::Thaw(router))]);
        }
        if rng.chance(40) {
            self.delay_steps_across_handoffs(rng);
        }
        self.events.sort_by_key(|(at, _)| *at);
    }

    /// Of ten seeds, one has only a shard's outage, one loses unsynced writes, and one a volume.
    pub(super) fn add_unit_faults(&mut self, seed: u64, rng: &mut Rng) {
        let shard = rng.below(self.shards);
        let host = Host::Shard(shard);
        match seed % 10 {
            3 => {
                self.absent_shard = Some(shard);
                self.faults_end_ms = CONTENTION_MS + DEAD_ROUTER_MS;
                let outage = rng.one_of(&[Event::Kill(host), Event::Clog(host)]);
                // The outage ends with the fault phase, whose last event must be at its end.
                self.events = vec![(CONTENTION_MS, outage), (self.faults_end_ms, Event::Heal)];
            }
            6 => {
                (self.loss, self.syncs_always) = (Some(Loss::Unsynced), false);
                for _ in 0..BRIEF_FAULTS {
                    let (at, shard) = (self.some_time(rng), rng.below(self.shards));
                    let restart = (at + 20, Event::Restart(Host::Shard(shard)));
                    self.events.extend([(at, Event::PowerLoss(shard)), restart]);
                }
            }
            9 => {
                self.loss = Some(Loss::Volume);
                let (at, router) = (self.some_time(rng), Host::Router(rng.below(self.routers)));
                self.events
                    .extend([Event::Kill(router), Event::LoseVolume(shard)].map(|it| (at, it)));
                self.events.extend([host, router].map(|it| (at + 200, Event::Restart(it))));
            }
            _ => {}
        }
        if !self.is_calm && self.absent_shard.is_none() {
            for _ in 0..RECOVERY_RACES {
                self.append_recovery_race(rng);
            }
        }
        self.has_archiver &= self.loss.is_none();
        self.has_close_clocks &= self.loss.is_none();
        self.events.sort_by_key(|(at, _)| *at);
    }

    /// Extends the fault phase by the absence of a router, which returns while the others recover
    /// its units. They have trouble reaching one shard meanwhile.
    fn append_recovery_race(&mut self, rng: &mut Rng) {
        let (router, shard) = (rng.below(self.routers), rng.below(self.shards));
        let (own, other) = (Host::Router(router), Host::Router((router + 1) % self.routers));
        let host = Host::Shard(shard);
        let (leave, come_back) = rng.one_of(&[
            (Event::Clog(own), Event::Unclog(own)),
            (Event::Freeze(router), Event::Thaw(router)),
        ]);
        let (trouble, relief) = rng.one_of(&[
            (Event::Delay(other, host), Event::Unclog(other)),
            (Event::Clog(host), Event::Unclog(host)),
            (Event::PowerLoss(shard), Event::Restart(host)),
        ]);
        let start = self.faults_end_ms + 500;
        self.events.push((self.faults_end_ms, Event::Heal));
        let abandoned_ms = ABANDONED_AFTER.as_millis() as u32;
        let mut around = |from, to| start + u64::from(rng.between(from, to));
        self.events.extend([
            (start, leave),
            (around(abandoned_ms - 100, abandoned_ms + 200), trouble),
            (around(abandoned_ms, abandoned_ms + 900), come_back),
            (around(abandoned_ms + 300, abandoned_ms + 900), relief),
        ]);
        self.faults_end_ms = start + u64::from(abandoned_ms) + 900;
    }

    /// Holds back a router's messages to a shard from the start of each rescaling, so that a step
    /// can arrive after its key has moved, but before its ticket expires.
    fn delay_steps_across_handoffs(&mut self, rng: &mut Rng) {
        let scales = self.events.iter().filter(|(_, event)| matches!(event, Event::Scale(_)));
        for at in Vec::from_iter(scales.map(|(at, _)| *at)) {
            let router = Host::Router(rng.below(self.routers));
            let delay = Event::Delay(router, Host::Shard(rng.below(self.shards)));
            let end = at + u64::from(rng.between(800, 2_500));
            self.events.extend([(at, delay), (end, Event::Unclog(router))]);
        }
    }

    /// Extends the fault phase by a time of contention, in which the hot key gets a
    /// nominee, and then by a router's outage, which outlasts all leases.
    fn append_router_outage(&mut self, rng: &mut Rng) {
        let router = rng.below(self.routers);
        let (start, end) = if self.freezes_routers {
            (Event::Freeze(router), Event::Thaw(router))
        } else {
            (Event::Kill(Host::Router(router)), Event::Restart(Host::Router(router)))
        };
        let at = self.faults_end_ms + CONTENTION_MS;
        self.faults_end_ms = at + DEAD_ROUTER_MS;
        self.events.extend([(at, start), (self.faults_end_ms, end)]);
    }
}
