use super::*;

#[test]
fn a_lease_counts_from_its_confirmation_and_a_lapse_starts_a_new_one() {
    let (start, mut lease) = (Instant::now(), Lease::default());
    assert_eq!(lease.at(start), None);
    lease.renew(start, start + LEASE / 2);
    assert_eq!([lease.at(start + LEASE / 2), lease.at(start + LEASE)], [Some(1), None]);
    lease.renew(start + LEASE / 2, start + LEASE / 2);
    assert_eq!(lease.at(start + LEASE), Some(1));
    lease.extend(start + LEASE, start + LEASE * 3 / 2);
    assert_eq!(lease.at(start + LEASE * 3 / 2), None);
    lease.renew(start + LEASE, start + LEASE * 3 / 2);
    assert_eq!(lease.at(start + LEASE * 3 / 2), Some(2));
}
