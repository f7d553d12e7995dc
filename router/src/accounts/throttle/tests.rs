use super::*;

#[test]
fn failures_slow_only_their_host_and_user_and_only_for_a_while() {
    let (mut throttle, now) = (Throttle::default(), Instant::now());
    let delays = [(); 13].map(|()| throttle.start("a", Some("shop"), now).as_millis());
    assert_eq!(delays, [0, 0, 0, 0, 0, 16, 32, 64, 128, 256, 512, 1_000, 1_000]);
    assert!(!throttle.lets_pass("a", Some("shop"), now));
    assert!(throttle.lets_pass("b", Some("shop"), now));
    assert!(throttle.lets_pass("a", Some("blog"), now));
    assert!(throttle.lets_pass("a", Some("shop"), now + MEMORY));
    throttle.succeed("a", Some("shop"));
    assert!(throttle.lets_pass("a", Some("shop"), now));
    assert_eq!(throttle.start("a", Some("shop"), now), MAX_DELAY);
    assert_eq!(throttle.start("a", Some("shop"), now + MEMORY), Duration::ZERO);
}

#[test]
fn many_hosts_are_slowed_together() {
    let (mut throttle, now) = (Throttle::default(), Instant::now());
    let mut start = |host: usize| throttle.start(&host.to_string(), None, now);
    let delays = Vec::from_iter((0..2 * MAX_SOURCES).map(&mut start));
    assert_eq!((delays.last(), throttle.sources.len()), (Some(&MAX_DELAY), MAX_SOURCES + 1));
}
