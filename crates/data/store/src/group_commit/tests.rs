use super::*;

const fn us(n: u64) -> Duration {
    Duration::from_micros(n)
}

#[test]
fn a_commit_waits_for_all_writers_or_half_the_previous_duration() {
    let now = Instant::now();
    let rest = |n_writes, took, n_queued, later| {
        GroupCommit::after(n_writes, took, false, now)?.remaining(n_queued, now + later)
    };
    assert_eq!(rest(5, us(400), 4, us(0)), Some(us(200)));
    assert_eq!(rest(5, us(400), 4, us(199)), Some(us(1)));
    assert_eq!(rest(5, us(400), 4, us(200)), None);
    assert_eq!(rest(5, us(400), 5, us(0)), None);
    assert_eq!(rest(2, MAX_WAIT * 2 - us(2), 0, us(0)), Some(MAX_WAIT - us(1)));
    assert_eq!(rest(2, MAX_WAIT * 20, 0, us(0)), Some(MAX_WAIT), "a slow disk");
    assert_eq!(rest(1, us(400), 0, us(0)), None, "a single client");
}

#[test]
fn a_replicated_commit_waits_longer() {
    let now = Instant::now();
    let group = GroupCommit::after(2, Duration::from_secs(1), true, now).unwrap();
    assert_eq!(group.remaining(1, now), Some(Duration::from_millis(4)));
}
