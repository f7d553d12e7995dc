use proptest::prelude::*;

use super::*;

const CAPACITY: usize = 6_400;
const GRACE: Duration = Duration::from_secs(1);
const REPLY: Need = Need::Reply { may_queue: true, is_urgent: false };

struct Case {
    ledger: MemoryLedger,
    now: Instant,
}

impl Case {
    fn new() -> Self {
        Self { ledger: MemoryLedger::new(CAPACITY, GRACE), now: Instant::now() }
    }

    fn holding(&mut self, usage: Usage) -> u64 {
        let id = self.ledger.open();
        self.ledger.set_usage(id, usage);
        id
    }

    fn ask(&mut self, id: u64, need: Need, n_bytes: usize) -> Result<(), Denied> {
        let usage = self.ledger.holders[&id].usage;
        self.ledger.ask(id, usage, need, n_bytes, self.now)
    }

    fn is_evicted(&mut self, id: u64, paced_until: Instant) -> bool {
        self.ledger.set_pace(id, Some(paced_until), Waker::noop())
    }
}

fn unread(replies: usize) -> Usage {
    Usage { replies, ..Usage::default() }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn requests_and_replies_that_grow_at_once_all_complete_within_the_budget(
        work in prop::collection::vec((any::<bool>(), 1..=CAPACITY / 8 * 3, 50..900_usize), 1..30),
    ) {
        let mut case = Case::new();
        let mut work: Vec<_> = work.into_iter().map(|it| (case.ledger.open(), it)).collect();
        while !work.is_empty() {
            let mut has_progressed = false;
            work.retain_mut(|(id, (is_reply, left, step))| {
                let n_bytes = (*step).min(*left);
                if case.ask(*id, if *is_reply { REPLY } else { Need::Request }, n_bytes).is_ok() {
                    *left -= n_bytes;
                    has_progressed = true;
                }
                assert!(case.ledger.used_bytes() <= CAPACITY);
                if *left == 0 {
                    case.ledger.close(*id);
                }
                *left > 0
            });
            prop_assert!(has_progressed, "deadlock: {:?}", case.ledger);
        }
        prop_assert_eq!(case.ledger.used_bytes(), 0);
    }
}

#[test]
fn only_the_largest_lagging_client_is_evicted_and_only_while_work_waits() {
    let mut case = Case::new();
    let start = case.now;
    let [prompt, large, small, waiting] = [3_000, 2_000, 1_000, 0].map(|n| case.holding(unread(n)));
    case.now += GRACE;
    let paces = [(prompt, case.now), (large, start), (small, start)];
    let evicted = |case: &mut Case| paces.map(|(id, until)| case.is_evicted(id, until));
    assert_eq!(evicted(&mut case), [false; 3]);
    assert_eq!(case.ask(waiting, REPLY, 400), Ok(()));
    assert_eq!(evicted(&mut case), [false; 3]);
    assert!(case.ask(waiting, REPLY, 1).is_err());
    assert_eq!(evicted(&mut case), [false, true, false]);
    assert!(case.ask(waiting, REPLY, 1).is_err());
    assert!(!case.is_evicted(large, start + GRACE), "it has caught up");
}

#[test]
fn only_modest_clients_overtake_one_that_waits() {
    let mut case = Case::new();
    let [reader, first, second, modest] = [5_000, 0, 0, 0].map(|n| case.holding(unread(n)));
    assert!(case.ask(first, REPLY, 3_000).is_err());
    assert!(case.ask(second, REPLY, 500).is_err());
    assert_eq!(case.ask(modest, REPLY, 50), Ok(()));
    case.ledger.close(reader);
    assert_eq!(case.ask(first, REPLY, 3_000), Ok(()));
    assert_eq!(case.ask(second, REPLY, 500), Ok(()));
}

#[test]
fn every_wait_for_memory_that_nobody_frees_ends() {
    for (need, periods, end) in [
        (REPLY, 1, Ok(())),
        (Need::Repeat, MAX_REPEAT_WAIT, Ok(())),
        (Need::Request, MAX_REQUEST_WAIT, Err(Denied::Exhausted)),
    ] {
        let mut case = Case::new();
        case.holding(Usage { requests: CAPACITY / 4 * 3, ..Usage::default() });
        let id = case.ledger.open();
        assert_eq!(case.ask(id, need, CAPACITY / 2), Err(Denied::Wait(FIRST_RETRY_DELAY)));
        case.now += GRACE * periods;
        assert_eq!(case.ask(id, need, CAPACITY / 2), end);
    }
}

#[test]
fn as_many_reads_are_repeated_at_once_as_their_replies_have_room() {
    let mut case = Case::new();
    let ids = [(); 3].map(|()| case.ledger.open());
    assert_eq!(ids.map(|id| case.ask(id, Need::Repeat, CAPACITY / 2).is_ok()), [true, true, false]);
    let other = case.ledger.open();
    assert_eq!(case.ask(other, REPLY, CAPACITY / 2), Ok(()));
}
