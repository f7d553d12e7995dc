use proptest::prelude::*;

use super::grouping::{MAX_BATCH_BYTES, MAX_BATCH_KEYS, MAX_BATCH_REQUESTS, MAX_MIXED_KEYS};
use super::*;

const TIMEOUT: Duration = Duration::from_secs(10);

/// Key `n` has a slot of its own, on shard `n % 10`.
fn point(key: usize) -> Point {
    Point((key as u128) << 104)
}

fn write(client: u64, keys: &[usize]) -> Entry<usize> {
    Entry {
        client,
        exclusive: keys.iter().copied().map(point).collect(),
        shared: Vec::new(),
        shards: keys.iter().fold(0, |shards, key| shards | 1 << (key % 10)),
        database: 0,
        n_bytes: 1,
        reply_bytes: 0,
        mode: LockMode::Exclusive,
        sharing: Sharing::SameShards,
        may_be_unit: false,
        delayed_since: None,
        job: 0,
    }
}

fn read(client: u64, keys: &[usize]) -> Entry<usize> {
    let entry = write(client, keys);
    Entry { mode: LockMode::Soft, shared: entry.exclusive, exclusive: Vec::new(), ..entry }
}

struct Fixture {
    scheduler: Scheduler<usize>,
    running: VecDeque<(HolderId, Batch<usize>)>,
    now: Instant,
}

impl Fixture {
    fn new() -> Self {
        Self { scheduler: Scheduler::new(), running: VecDeque::new(), now: Instant::now() }
    }

    /// Adds requests, and returns the clients of the requests in each batch that starts.
    fn submit(&mut self, entries: impl IntoIterator<Item = Entry<usize>>) -> Vec<Vec<u64>> {
        entries.into_iter().for_each(|entry| self.scheduler.push(entry));
        let started = self.scheduler.start(self.now, true);
        let clients = |batch: &Batch<usize>| batch.entries.iter().map(|it| it.client).collect();
        let clients = started.iter().map(|(_, batch)| clients(batch)).collect();
        self.running.extend(started);
        clients
    }

    fn finish_oldest(&mut self) -> Vec<Vec<u64>> {
        let (id, _) = self.running.pop_front().unwrap();
        self.scheduler.finish(id, Vec::new());
        self.submit([])
    }
}

#[test]
fn requests_that_wait_for_a_key_form_the_next_batch() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.submit([write(1, &[0, 1]), write(1, &[2, 3])]), [[1, 1]]);
    assert_eq!(fixture.submit([write(2, &[0, 4]), read(3, &[0, 5]), write(4, &[6, 7])]), [[4]]);
    assert_eq!(fixture.finish_oldest(), [[2, 3]]);
}

#[test]
fn a_request_links_the_groups_of_its_keys() {
    let entries = [write(1, &[0, 1]), write(2, &[2, 3]), write(3, &[1, 2]), write(4, &[3, 4])];
    assert_eq!(Fixture::new().submit(entries), [[1, 2, 3, 4]]);
}

#[test]
fn unrelated_requests_share_a_batch_only_with_the_same_shards_database_and_locks() {
    let mut fixture = Fixture::new();
    let apart = Entry { sharing: Sharing::Related, ..write(5, &[40, 41]) };
    let entries = [write(1, &[0, 1]), write(2, &[10, 2]), read(3, &[20, 21]), write(4, &[30, 31])];
    let elsewhere = Entry { database: 1, ..write(6, &[50, 51]) };
    let batches = fixture.submit(entries.into_iter().chain([apart, elsewhere]));
    assert_eq!(batches, [&[1, 4][..], &[2], &[3], &[5], &[6]]);
    assert_eq!(fixture.running.iter().filter(|(_, batch)| batch.is_mixed).count(), 1);
}

#[test]
fn soft_locks_make_nobody_wait() {
    let mut fixture = Fixture::new();
    fixture.submit([read(1, &[0, 1])]);
    assert_eq!(fixture.submit([write(2, &[0, 1])]), [[2]]);
}

#[test]
fn writers_do_not_wait_for_a_key_that_they_only_read() {
    let reading = |client, key| Entry { shared: vec![point(0)], ..write(client, &[key]) };
    let mut fixture = Fixture::new();
    fixture.submit([reading(1, 1)]);
    assert_eq!(fixture.submit([reading(2, 1), reading(3, 2), write(4, &[0])]), [[3]]);
    assert_eq!(fixture.finish_oldest(), [[2, 4]]);
}

#[test]
fn diverted_requests_hold_back_only_their_client() {
    let mut fixture = Fixture::new();
    (0..2).for_each(|key| fixture.scheduler.push(write(1, &[key])));
    let (id, (), entries) = fixture.scheduler.divert(fixture.now, |_| Some(((), 1))).remove(0);
    assert_eq!(fixture.submit([write(2, &[0])]), [[2]]);
    fixture.scheduler.finish(id, entries);
    assert_eq!(fixture.finish_oldest(), [[1, 1]]);
}

#[test]
fn a_batch_has_limits_that_one_request_may_exceed() {
    let first_batch = |entry: &dyn Fn(u64) -> Entry<usize>| {
        Fixture::new().submit((0..=MAX_BATCH_REQUESTS as u64).map(entry))[0].len()
    };
    assert_eq!(first_batch(&|_| write(1, &[0])), MAX_BATCH_REQUESTS);
    assert_eq!(first_batch(&|_| write(1, &[0; MAX_BATCH_KEYS / 64])), 64);
    assert_eq!(first_batch(&|_| Entry { n_bytes: MAX_BATCH_BYTES / 2, ..write(1, &[0]) }), 2);
    assert_eq!(first_batch(&|_| Entry { n_bytes: MAX_BATCH_BYTES * 2, ..write(1, &[0]) }), 1);
    assert_eq!(first_batch(&|_| Entry { sharing: Sharing::Nobody, ..write(1, &[0]) }), 1);
    assert_eq!(first_batch(&|n| write(n, &[n as usize * 10; 4])), MAX_MIXED_KEYS / 4);
}

#[test]
fn a_deep_pipeline_takes_turns_with_other_clients() {
    let mut fixture = Fixture::new();
    fixture.submit((0..3 * MAX_BATCH_REQUESTS).map(|_| write(1, &[0, 1])));
    fixture.submit([write(2, &[0, 1])]);
    assert_eq!(fixture.finish_oldest()[0][..2], [2, 1]);
}

#[test]
fn a_waiting_request_reserves_its_keys_unless_it_waits_for_a_slow_batch() {
    let mut fixture = Fixture::new();
    fixture.submit([write(1, &[0, 1])]);
    assert!(fixture.submit([write(2, &[1, 2]), write(3, &[2, 3])]).is_empty());
    fixture.now += PATIENCE;
    assert_eq!(fixture.submit([]), [[3]]);
}

#[test]
fn an_undeclared_key_is_claimed_by_the_first_batch_that_needs_it() {
    let mut fixture = Fixture::new();
    fixture.submit([write(1, &[0]), write(2, &[1])]);
    assert!(!fixture.scheduler.attracts(point(0)), "a plain command attracts no others");
    assert!(fixture.scheduler.claim(fixture.running[0].0, point(5)));
    assert!(!fixture.scheduler.claim(fixture.running[1].0, point(5)));
    assert!(fixture.scheduler.attracts(point(5)));
    assert!(fixture.submit([write(3, &[5])]).is_empty());
    assert_eq!(fixture.finish_oldest(), [[3]]);
}

#[test]
fn only_the_requests_behind_an_obstacle_time_out_and_in_order() {
    let mut fixture = Fixture::new();
    let start = fixture.now;
    let obstacle = fixture.scheduler.obstruct(point(0), Cause::Memory, start).unwrap();
    let entries = [write(1, &[0, 1]), write(1, &[2]), write(1, &[0]), write(2, &[1])];
    assert_eq!(fixture.submit(entries), [[2]]);
    fixture.finish_oldest();
    let expire = |fixture: &mut Fixture, now| -> Vec<Cause> {
        fixture.scheduler.expire(now, |_| TIMEOUT).into_iter().map(|(_, cause)| cause).collect()
    };
    assert_eq!(expire(&mut fixture, start), []);
    assert_eq!(expire(&mut fixture, start + TIMEOUT), [Cause::Memory]);
    assert_eq!(fixture.submit([]), [[1]]);
    fixture.finish_oldest();
    assert_eq!(expire(&mut fixture, start + TIMEOUT), [Cause::Memory]);
    assert!(fixture.scheduler.is_awaited(obstacle, start + TIMEOUT));
    assert!(!fixture.scheduler.is_awaited(obstacle, start + 2 * TIMEOUT));
}

#[test]
fn a_pipeline_waits_only_once_for_an_unavailable_shard() {
    let mut fixture = Fixture::new();
    let start = fixture.now;
    fixture.scheduler.obstruct(point(0), Cause::Unavailable("-TRYAGAIN".into()), start);
    fixture.submit([write(1, &[0, 1]), write(1, &[0, 2]), write(1, &[10, 3]), write(1, &[1, 2])]);
    assert!(fixture.scheduler.expire(start, |_| TIMEOUT).is_empty());
    assert_eq!(fixture.scheduler.expire(start + TIMEOUT, |_| TIMEOUT).len(), 2);
    let delays = fixture.scheduler.queues[&1].iter().map(|entry| entry.delayed_since);
    assert_eq!(Vec::from_iter(delays), [Some(start), None]);
}

#[test]
fn cancelling_spares_the_requests_that_run() {
    let mut fixture = Fixture::new();
    fixture.submit([write(1, &[0])]);
    fixture.submit([write(1, &[1]), write(2, &[0])]);
    assert_eq!([1, 2].map(|client| fixture.scheduler.cancel(client).len()), [1, 1]);
    assert!(fixture.finish_oldest().is_empty());
    assert!(fixture.scheduler.queues.is_empty());
}

proptest! {
    #[test]
    fn every_request_finishes_once_and_in_its_clients_order(
        steps in prop::collection::vec((0..5_u64, [0..20_usize, 0..20], 0..12_usize), 1..40)
    ) {
        let mut fixture = Fixture::new();
        let mut finished = Vec::new();
        let mut finish = |fixture: &mut Fixture, n_requests: usize| {
            let (id, mut batch) = fixture.running.pop_back().unwrap();
            let unfinished = batch.entries.split_off(n_requests.min(batch.entries.len()));
            finished.extend(batch.entries.iter().map(|entry| (entry.client, entry.job)));
            fixture.scheduler.finish(id, unfinished);
            fixture.submit([]);
        };
        for (job, (client, keys, choice)) in steps.iter().enumerate() {
            let entry = if choice % 3 > 0 { write } else { read }(*client, keys);
            fixture.submit([Entry { job, ..entry }]);
            if *choice < 4 {
                finish(&mut fixture, *choice);
            }
        }
        while !fixture.running.is_empty() {
            finish(&mut fixture, usize::MAX);
        }
        finished.sort_by_key(|(client, _)| *client);
        prop_assert_eq!(finished.len(), steps.len());
        prop_assert!(finished.is_sorted());
        prop_assert!(fixture.scheduler.queues.is_empty() && fixture.scheduler.claims.is_empty());
    }
}

#[test]
fn units_share_no_batch_unless_they_are_related_and_start_whole() {
    let unit = |client, key| Entry { may_be_unit: true, ..write(client, &[key]) };
    let mut fixture = Fixture::new();
    assert_eq!(fixture.submit([unit(1, 0), unit(2, 10), unit(3, 10)]), [vec![1], vec![2, 3]]);
    assert_eq!(fixture.submit([unit(4, 20), unit(4, 0), unit(5, 20)]), [[0; 0]; 0]);
    fixture.now += PATIENCE;
    assert_eq!(fixture.submit([]), [[4, 5]], "a slow holder delays only its own key");
}
