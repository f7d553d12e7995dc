use super::*;

#[test]
fn a_new_or_postponed_client_stays() {
    let now = Instant::now();
    let mut departure = Departure::New(0);
    for n_reads in 0..=MIN_READS {
        departure.on_input(true, now);
        assert_eq!(departure.is_planned(), n_reads == MIN_READS);
    }
    departure = Departure::Postponed(now + MAX_PAUSE);
    departure.on_input(false, now);
    departure.on_input(true, now);
    assert!(!departure.is_planned());
    departure.on_input(true, now + MAX_PAUSE);
    assert!(departure.is_planned());
}

#[test]
fn only_a_client_that_keeps_sending_is_paused_and_not_for_long() {
    let start = Instant::now();
    let mut departure = Departure::Unplanned;
    let mut is_paused_after = |is_misplaced, delay: Duration| {
        departure.on_input(is_misplaced, start + delay);
        departure.pause_end(start + delay).is_some()
    };
    assert!(!is_paused_after(true, Duration::ZERO));
    assert!(is_paused_after(true, Duration::ZERO));
    assert!(!is_paused_after(true, MAX_PAUSE));
    assert!(is_paused_after(true, MAX_PAUSE + PAUSE_INTERVAL));
    assert!(!is_paused_after(false, MAX_PAUSE + PAUSE_INTERVAL));
}
