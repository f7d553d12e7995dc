use rebalance::{ReplicationStatus, ShardStatus};
use shard_api::{LeaderChange, RangeClaim, RingMembership};

use super::*;
use crate::routing::table::tests::{membership, view};

fn texts(history: &History) -> Vec<String> {
    history.events().iter().map(|event| format!("{}: {}", event.kind, event.text)).collect()
}

/// The table of `membership` while the shards own the ranges that `owners` assigns to them.
fn table(membership: &RingMembership, owners: &RingMembership) -> Table {
    let assignment = Table::build(owners, &BTreeMap::new()).assignment();
    let views = (0..3).map(|index| {
        let (name, mut view) = view(index, &[]);
        let claim = RangeClaim { epoch: 1, frozen: false };
        view.ranges.insert(assignment.ranges_where(|owner| *owner == name), claim);
        (name, view)
    });
    Table::build(membership, &views.collect())
}

/// Feeds in a view of kv-0.
fn observe(history: &mut History, address: &str, number: u64, leader: Option<&str>) {
    let mut view = ShardView { view: number, ..view(0, &[]).1 };
    view.activity.leader = leader.map(str::to_owned);
    history.observe_view(address.into(), &view, 1);
}

fn sample(at_ms: u64) -> Sample {
    Sample {
        at_ms,
        commands_per_second: 0,
        errors_per_second: 0.0,
        has_faults: false,
        p50_ms: None,
        p99_ms: None,
        exceeded_ms: None,
    }
}

#[test]
fn scaling_lasts_until_every_range_has_its_new_owner() {
    let (three, mut two) = (membership(), membership());
    two.document = two.document.with_member_removed("kv-2").unwrap();
    let mut history = History::default();
    for table in [Table::default(), Table::build(&three, &BTreeMap::new()), table(&three, &three)] {
        history.observe_table(&table, 1);
    }
    assert!(history.events().is_empty(), "starting is not scaling");
    history.observe_table(&table(&two, &three), 2);
    history.observe_table(&Table::build(&two, &BTreeMap::new()), 3);
    assert_eq!(texts(&history), ["scaling: Scaling from 3 to 2 shards"]);
    for table in [table(&two, &two), table(&two, &two), table(&three, &two), table(&three, &three)]
    {
        history.observe_table(&table, 4);
    }
    let expected = [
        "scaled: Scaled to 2 shards",
        "scaling: Scaling from 2 to 3 shards",
        "scaled: Scaled to 3 shards",
    ];
    assert_eq!(texts(&history)[1..], expected);
}

#[test]
fn a_balance_is_listed_but_another_change_of_the_ring_is_not() {
    let mut before = membership();
    let id = "9".repeat(32);
    let shards = [0, 1, 2].map(|index| view(index, &[]));
    let members = shards.map(|(name, view)| (name, view.shard.incarnation.to_string()));
    let members = members.iter().map(|(name, incarnation)| (name.as_str(), incarnation.as_str()));
    let document = ring::RingDocument::bootstrap(&id, ring::Placement::Balanced, 4, members);
    before.document = document.unwrap().bootstrapped();
    let mut after = before.clone();
    let mut history = History::default();
    history.observe_table(&table(&before, &before), 1);
    after.document.epoch += 1;
    history.observe_table(&table(&after, &after), 2);
    assert!(history.events().is_empty());
    let mut assignment = table(&before, &before).assignment();
    for (slot, owner) in [(5, "kv-0"), (6, "kv-1")] {
        assignment.insert(ring::Point::of_slot(slot).slot(), owner.to_owned());
    }
    after.document = after.document.with_assignment(&assignment).unwrap();
    after.document.epoch += 1;
    history.observe_table(&table(&after, &before), 3);
    assert_eq!(texts(&history), ["balancing: Balancing the shards"]);
    history.observe_table(&table(&after, &after), 4);
    assert_eq!(texts(&history)[1..], ["balanced: Balanced the shards"]);
}

#[test]
fn a_restart_shows_in_the_address_the_view_number_or_a_closed_port() {
    let mut history = History::default();
    history.observe_exit("kv-0");
    for number in [5, 5, 9] {
        observe(&mut history, "a", number, None);
    }
    assert!(history.events().is_empty(), "the same process");
    observe(&mut history, "a", 2, None);
    observe(&mut history, "b", 3, None);
    history.observe_exit("kv-0");
    observe(&mut history, "b", 3, None);
    observe(&mut history, "b", 4, None);
    assert_eq!(texts(&history), ["restart: Shard kv-0 restarted"; 3]);
}

#[test]
fn only_processes_that_serve_the_same_data_count() {
    let mut history = History::default();
    let starting = ShardView { admitted: false, ..view(0, &[]).1 };
    history.observe_view("a".into(), &starting, 1);
    observe(&mut history, "b", 5, None);
    history.observe_view("b".into(), &starting, 1);
    assert!(history.events().is_empty());
    observe(&mut history, "b", 6, None);
    let mut replacement = view(0, &[]).1;
    replacement.shard.incarnation = Incarnation(77);
    history.observe_view("c".into(), &replacement, 1);
    assert_eq!(texts(&history), ["restart: Shard kv-0 restarted"]);
}

#[test]
fn a_failover_names_the_new_host_once_it_is_known() {
    let mut history = History::default();
    observe(&mut history, "a", 1, None);
    observe(&mut history, "a", 2, Some("h0"));
    observe(&mut history, "b", 1, None);
    assert_eq!(texts(&history), ["failover: Shard kv-0 failed over"]);
    observe(&mut history, "b", 2, Some("h1"));
    observe(&mut history, "c", 1, Some("h1"));
    observe(&mut history, "a", 1, Some("h0"));
    let expected = [
        "failover: Shard kv-0 failed over to its replica on h1",
        "restart: Shard kv-0 restarted",
        "failover: Shard kv-0 failed over to its replica on h0",
    ];
    assert_eq!(texts(&history), expected);
}

#[test]
fn only_the_latest_failover_gets_the_cause_of_its_leader() {
    let mut history = History::default();
    for host in ["h0", "h1", "h0", "h1"] {
        observe(&mut history, host, 1, Some(host));
    }
    for (leader, expected) in [("h0", [false; 3]), ("h1", [false, false, true])] {
        let change = LeaderChange { cause: LeaderChangeCause::Crashed, from: None, at_ms: 1 };
        let replication = Some(ReplicationStatus {
            leader: Some(leader.into()),
            leader_change: Some(change),
            ..ReplicationStatus::default()
        });
        let shard = ShardStatus { name: "kv-0".into(), replication, ..ShardStatus::default() };
        history.observe_status(&Status { shards: vec![shard], ..Status::default() });
        let explained = texts(&history).into_iter().map(|it| it.ends_with("leader crashed"));
        assert_eq!(explained.collect::<Vec<_>>(), expected);
    }
}

#[test]
fn samples_and_events_are_bounded() {
    let mut history = History::default();
    (0..MAX_EVENTS as u64 + 5).rev().for_each(|number| observe(&mut history, "a", number, None));
    [1, 2, MAX_AGE_MS].into_iter().for_each(|at_ms| history.record(sample(at_ms)));
    assert_eq!((history.events().len(), history.samples_after(0).len()), (MAX_EVENTS, 3));
    assert_eq!(history.samples_after(2), [sample(MAX_AGE_MS)]);
    history.record(sample(MAX_AGE_MS + 1));
    assert_eq!((history.events().len(), history.samples_after(0)[0]), (0, sample(2)));
    history.record(sample(7));
    assert_eq!(history.samples_after(0), [sample(2), sample(7)], "the clock was set back");
}
