use super::*;

fn key(name: &str) -> RecordKey {
    RecordKey::new(name.as_bytes())
}

const fn id(number: u64) -> WaiterId {
    WaiterId { feed: 1, number }
}

impl Waiters {
    fn add(&mut self, number: u64, keys: &str, awaited: Awaited) {
        self.register(id(number), keys.split(' ').map(key).collect(), awaited, 1, Duration::ZERO);
    }

    fn woken(&mut self, n_available: u64) -> Vec<u64> {
        self.take_wakeups(|_, _| n_available).iter().map(|(id, _)| id.number).collect()
    }

    fn write(&mut self, name: &str, n_available: u64) -> Vec<u64> {
        self.on_write(&key(name));
        self.woken(n_available)
    }
}

#[test]
fn each_element_wakes_the_oldest_waiter_which_keeps_its_place() {
    let mut waiters = Waiters::default();
    [9, 3, 5].into_iter().for_each(|number| waiters.add(number, "q", Awaited::ListElement));
    assert_eq!((waiters.write("q", 1), waiters.write("q", 2)), (vec![9], vec![3]));
    waiters.add(9, "q", Awaited::ListElement);
    assert_eq!((waiters.write("q", 1), waiters.write("other", 1)), (vec![9], vec![]));
    assert!(waiters.write("q", 0).is_empty(), "a removal wakes nobody");
}

#[test]
fn a_stream_wakes_all_readers_and_one_consumer_of_each_group() {
    let mut waiters = Waiters::default();
    for (number, group) in (1..).zip(["", "", "a", "a", "b"]) {
        let awaited =
            if group.is_empty() { Awaited::StreamEntry } else { Awaited::GroupEntry(group.into()) };
        waiters.add(number, "s", awaited);
    }
    assert_eq!(waiters.write("s", 1), [1, 2, 3, 5]);
    waiters.add(6, "s", Awaited::GroupEntry("b".into()));
    waiters.add(7, "s", Awaited::StreamEntry);
    waiters.remove(id(1));
    waiters.remove(id(3));
    assert_eq!(waiters.woken(1), [4], "a wake-up passes on only within its group");
}

#[test]
fn an_unused_wake_up_passes_to_the_next_waiter() {
    let mut waiters = Waiters::default();
    waiters.add(1, "a b a b", Awaited::ListElement);
    waiters.add(2, "b", Awaited::ListElement);
    assert_eq!((waiters.write("b", 1), waiters.write("a", 1)), (vec![1], vec![]));
    waiters.remove(id(1));
    assert_eq!(waiters.woken(1), [2]);
}

#[test]
fn waiters_expire_unless_their_router_polls() {
    let mut waiters = Waiters::default();
    waiters.add(1, "q", Awaited::ListElement);
    waiters.register(id(2), vec![key("q")], Awaited::ListElement, 1, POLL_INTERVAL);
    waiters.expire(MAX_SILENCE);
    assert_eq!(waiters.write("q", 1), [2]);
    waiters.expire(MAX_SILENCE + POLL_INTERVAL);
    assert!(waiters.all.is_empty() && waiters.queues.is_empty());
}

#[test]
fn a_waiter_that_never_answers_does_not_hold_back_later_elements() {
    let mut waiters = Waiters::default();
    waiters.register(id(1), vec![key("q")], Awaited::ListElement, 100, Duration::ZERO);
    assert_eq!(waiters.write("q", 100), [1]);
    waiters.add(2, "q", Awaited::ListElement);
    assert_eq!(waiters.write("q", 1), [2]);
    [1, 2].into_iter().for_each(|number| waiters.remove(id(number)));
    assert!(waiters.queues.is_empty());
}
