//! Tests of how bursts of writes are recognized.

use super::*;
use crate::Durability;

#[test]
fn only_memtables_in_quick_succession_are_a_burst() {
    let config = StoreConfig::small(Durability::Always);
    let start = Instant::now();
    let burst_end = |n_memtables, interval_s| {
        let mut state = BackgroundState::default();
        for number in 1..=n_memtables {
            state.record_fill(&config, start + Duration::from_secs(interval_s) * number);
        }
        state.burst_end(&config).map(|end| (end - start).as_secs())
    };
    assert_eq!([burst_end(8, 1), burst_end(7, 1), burst_end(99, 5)], [Some(13), None, None]);
}
