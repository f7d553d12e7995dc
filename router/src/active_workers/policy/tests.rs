use super::*;

const TICK: Duration = Duration::from_millis(100);

struct Router(Policy, Instant);

impl Router {
    fn new(thread_use: ThreadUse) -> Self {
        let now = Instant::now();
        Self(Policy::new(thread_use, 8, now), now)
    }

    /// Lets the first `n_loaded` workers report these percentages, and the others no load.
    /// Returns the number of active workers after `n_ticks`.
    fn run(&mut self, n_ticks: usize, n_loaded: usize, busy: u32, cpu: u32) -> usize {
        for _ in 0..n_ticks {
            self.1 += TICK;
            for worker in (0..8).rev() {
                let time = |percent: u32| TICK * percent * u32::from(worker < n_loaded) / 100;
                let sample = Sample { elapsed: TICK, busy: time(busy), cpu: time(cpu) };
                self.0.report(worker, sample, self.1);
            }
        }
        self.0.n_active()
    }
}

#[test]
fn the_number_rises_quickly_and_falls_slowly() {
    let mut router = Router::new(ThreadUse::Adaptive);
    assert_eq!(router.run(50, 8, 60, 60), 1);
    assert_eq!(router.run(1, 8, 80, 80), 1, "one report is no trend");
    assert_eq!([1, 2, 2, 2].map(|n_ticks| router.run(n_ticks, 8, 80, 80)), [2, 4, 8, 8]);
    assert_eq!(router.run(15, 8, 10, 10), 8);
    assert_eq!(router.run(60, 8, 10, 10), 1);
}

#[test]
fn a_burst_gets_all_workers_at_once_and_keeps_those_that_it_needs() {
    let mut router = Router::new(ThreadUse::Adaptive);
    assert_eq!(router.run(2, 1, 100, 95), 8);
    assert_eq!(router.run(25, 4, 45, 45), 4);
}

#[test]
fn the_number_stays_between_the_thresholds_and_while_one_worker_is_overloaded() {
    let mut router = Router::new(ThreadUse::Adaptive);
    assert_eq!(router.run(2, 1, 80, 80), 2);
    assert_eq!(router.run(100, 2, 30, 30), 2);
    assert_eq!(router.run(6, 1, 100, 100), 8);
    assert!((0..100).all(|_| router.run(1, 1, 100, 100) == 8));
}

#[test]
fn waiting_for_a_cpu_counts_only_if_the_worker_hardly_sleeps() {
    let mut router = Router::new(ThreadUse::Adaptive);
    assert_eq!(router.run(50, 1, 80, 30), 1);
    assert_eq!(router.run(2, 1, 95, 30), 2);
}

#[test]
fn a_stalled_worker_gets_no_clients_and_then_sheds_some() {
    let Router(mut policy, start) = Router::new(ThreadUse::Adaptive);
    let stall = 3 * TICK;
    assert!(!policy.is_stalled(0, start + TICK) && policy.is_stalled(0, start + stall));
    policy.report(0, Sample { elapsed: stall, busy: stall, cpu: stall }, start + stall);
    assert_eq!(policy.n_active(), 8);
}

#[test]
fn the_other_modes_ignore_the_load() {
    assert_eq!(Router::new(ThreadUse::All).run(50, 0, 0, 0), 8);
    let mut router = Router::new(ThreadUse::Cycle);
    assert_eq!([(); 8].map(|()| router.run(2, 0, 0, 0)), [2, 3, 4, 5, 6, 7, 8, 1]);
}
