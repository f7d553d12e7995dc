use super::*;

fn entry(address: String) -> Entry {
    let caller = Caller { address, ..Caller::default() };
    Entry { caller, action: Action::named("get"), outcome: "NOPERM".to_owned(), count: 1 }
}

#[test]
fn a_repeated_entry_is_written_at_once_and_then_as_a_sum() {
    let (mut queue, start) = (Queue::default(), Instant::now());
    for port in 0..10 {
        assert!(queue.push(entry(format!("[::1]:{port}")), Class::Repeated, start));
    }
    let mut counts = |intervals: u32| {
        let entries = queue.take(Some(start + SUM_INTERVAL * intervals));
        Vec::from_iter(entries.iter().map(|entry| entry.count))
    };
    assert_eq!([counts(0), counts(1), counts(2)], [vec![1], vec![9], vec![]]);
    assert!(!queue.has_sums());
}

#[test]
fn no_flood_displaces_an_important_entry_or_loses_a_refusal() {
    let (mut queue, now) = (Queue::default(), Instant::now());
    let mut flood = |class| {
        let hosts = 0..2 * MAX_ENTRIES;
        hosts.filter(|host| queue.push(entry(format!("{host}:1")), class, now)).count()
    };
    assert_eq!(flood(Class::Repeated), 2 * MAX_ENTRIES);
    assert_eq!(flood(Class::Ordinary), MAX_ORDINARY_ENTRIES - MAX_SUMS - 1);
    assert_eq!(flood(Class::Important), MAX_ENTRIES - MAX_ORDINARY_ENTRIES);
    let total: u64 = queue.take(None).iter().map(|entry| entry.count).sum();
    assert_eq!(total as usize, 3 * MAX_ENTRIES - MAX_SUMS - 1);
}
