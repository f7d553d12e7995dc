use handoff::Incarnation;

use super::*;
use crate::routing::table::tests::{membership, view};

/// A view of shard `index` that stores `bytes` and serves as many commands per second.
fn busy(index: usize, bytes: u64) -> ShardView {
    let mut view = ShardView { view: bytes, ..view(index, &[]).1 };
    (view.stored.bytes, view.lookups.hits, view.activity.commands_per_second) =
        (bytes, bytes, bytes);
    view
}

impl Inputs {
    fn receive(&mut self, view: ShardView) -> bool {
        self.apply(
            Update::View { address: "a".into(), view: Box::new(view) },
            &mut History::default(),
            0,
        )
    }

    /// The total bytes and commands per second.
    fn totals(&mut self, membership: &RingMembership) -> (u64, u64) {
        let shards = self.reports.current(&Table::build(membership, &self.views));
        let rate = statistics::sum(&shards, |shard| shard.activity.commands_per_second);
        (statistics::totals(&shards).0.bytes, rate)
    }
}

#[test]
fn statistics_alone_do_not_rebuild_the_table() {
    let mut inputs = Inputs::default();
    assert!(inputs.receive(busy(0, 1)));
    assert!(!inputs.receive(busy(0, 2)));
    assert_eq!(inputs.totals(&membership()), (2, 2));
    assert!(inputs.receive(view(0, &[(0, 9, 1, false)]).1));
}

#[test]
fn a_shard_that_is_not_serving_keeps_its_counts_but_not_its_rate() {
    let (mut inputs, mut membership) = (Inputs::default(), membership());
    for (index, bytes) in [1, 10, 100].into_iter().enumerate() {
        inputs.receive(busy(index, bytes));
    }
    let unreachable = Update::Unreachable { name: "kv-0".into(), has_exited: false };
    assert!(!inputs.apply(unreachable, &mut History::default(), 0));
    assert_eq!(inputs.totals(&membership), (111, 110));
    inputs.receive(ShardView { admitted: false, ..busy(1, 0) });
    assert_eq!(inputs.totals(&membership), (111, 100));
    membership.shards.remove("kv-2");
    assert_eq!(inputs.totals(&membership), (111, 0));
}

#[test]
fn shards_that_have_left_or_been_replaced_do_not_count() {
    let (mut inputs, mut membership) = (Inputs::default(), membership());
    for (index, bytes) in [1, 10, 100].into_iter().enumerate() {
        inputs.receive(busy(index, bytes));
    }
    membership.document = membership.document.with_member_removed("kv-2").unwrap();
    assert_eq!(inputs.totals(&membership), (111, 111), "a leaving shard may still hold data");
    membership.document.leaving.clear();
    assert_eq!(inputs.totals(&membership), (11, 11));
    membership.document.members[1].incarnation = Incarnation(77).to_string();
    assert_eq!(inputs.totals(&membership), (1, 1));
}
