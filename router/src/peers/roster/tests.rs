use super::*;

#[test]
fn a_router_is_missing_before_it_is_gone() {
    let start = Instant::now();
    let mut roster = Roster::default();
    roster.update(&[10, 20, 30], start);
    assert_eq!(roster.router_of(9), None);
    assert_eq!(roster.router_of(29), Some((20, Presence::Joined)));
    roster.update(&[10], start);
    roster.update(&[10, 30], start + REJOIN_GRACE / 2);
    let until = start + REJOIN_GRACE;
    assert_eq!(roster.router_of(29), Some((20, Presence::Missing { until })));
    assert_eq!(roster.others(10), None);
    roster.expire(until);
    assert_eq!(roster.router_of(29), Some((10, Presence::Joined)));
    assert_eq!(roster.others(10), Some(vec![30]));
}

#[test]
fn only_a_router_that_has_left_without_notice_is_waited_for() {
    let (start, mut roster) = (Instant::now(), Roster::default());
    let later = start + REJOIN_GRACE;
    roster.update(&[10, 20, 30, 40], start);
    roster.dismiss(40);
    roster.update(&[10, 20, 30], start);
    assert_eq!(roster.attendance(None).last_departure, None);
    roster.update(&[10, 30], start);
    roster.expire(later);
    roster.update(&[10], later);
    let both_absent = roster.attendance(None);
    assert_eq!(both_absent.last_departure, Some(later));
    roster.update(&[10, 20], later);
    assert_ne!(roster.attendance(None), both_absent, "a request must be sent again");
    roster.update(&[10, 20, 30], later);
    let complete = roster.attendance(None);
    assert_eq!(complete.last_departure, None);
    roster.update(&[10, 20, 30, 50], later);
    assert_ne!(roster.attendance(None), complete, "it may be returning too");
}
