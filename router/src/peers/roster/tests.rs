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
